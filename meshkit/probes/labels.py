"""Check the labels that users give to probes, and add them to metrics."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from meshkit.base.pod.prometheus import Labels, MetricFamily

MAX_LABELS = 16
MAX_LENGTH = 128
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Characters that end a line, control a terminal or the direction of text, or have no form in UTF-8."""

_OF_SERIES = ("src_cluster", "dst_cluster", "service", "probe", "src_zone", "src_node", "target")
_OF_METRICS = ("phase", "source", "result", "reason", "expectation", "state", "standing", "scope", "culprit", "le")
_OF_ALERTS = ("alertname", "severity", "federation", "layer", "kind", "began")
_OF_PROMETHEUS = ("job", "instance", "pod", "namespace", "container", "endpoint")
RESERVED = frozenset((*_OF_SERIES, *_OF_METRICS, *_OF_ALERTS, *_OF_PROMETHEUS))


def parse_labels(given: Mapping[str, Any]) -> Labels:
    """Return labels in the order of their names, or raise ValueError."""
    if len(given) > MAX_LABELS:
        raise ValueError(f"expected at most {MAX_LABELS} labels")
    for name, value in given.items():
        if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_]{0,62}", name):
            raise ValueError("the name of a label needs a letter, and then at most 62 letters, digits and underscores")
        if name in RESERVED:
            raise ValueError(f"meshkit or Prometheus sets the label {name}, so use a name such as target_{name}")
        if not (isinstance(value, str) and 0 < len(value) <= MAX_LENGTH):
            raise ValueError(f"the label {name} needs 1 to {MAX_LENGTH} characters")
        if found := CONTROL.search(value):
            raise ValueError(f"the label {name} contains the control character U+{ord(found[0]):04X}")
    return tuple(sorted(given.items()))


def add_labels(families: Iterable[MetricFamily], added: Mapping[Labels, Labels]) -> Iterator[MetricFamily]:
    """Yield metrics with further labels. The keys of ``added`` are the labels that identify a probe."""
    names = {name for key in added for name, _ in key}

    def extend(labels: Labels) -> Labels:
        return *labels, *added.get(tuple(pair for pair in labels if pair[0] in names), ())

    for family in families:
        yield replace(family, points=[(extend(labels), value) for labels, value in family.points]) if added else family
