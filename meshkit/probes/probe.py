"""Define a probe, and the JSON in which it reaches an agent.

A probe is a target with an interval, a timeout, expectations and the user's labels. The target is the frozen
dataclass of one mechanism, whose fields are the mechanism's options and can be groups of further options. The
labels are checked here, and added to the probe's metrics.

Schedules store this JSON in the clusters. It contains references to secrets, but never their values.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any, ClassVar, Protocol

from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes import mechanisms, target_json
from meshkit.probes.sample import Sample, Series
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport.http_fields import MAX_BYTES
from meshkit.probes.transport.probe_loop import Steps

MAX_LABELS = 16
MAX_LABEL_LENGTH = 128
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Characters that end a line, control a terminal or the direction of text, or have no form in UTF-8."""

_OF_SERIES = ("src_cluster", "dst_cluster", "service", "probe", "src_zone", "src_node", "target")
_OF_METRICS = ("phase", "source", "result", "reason", "expectation", "state", "scope", "culprit", "le")
_OF_ALERTS = ("alertname", "severity", "federation", "layer", "kind", "began")
_OF_PROMETHEUS = ("job", "instance", "pod", "namespace", "container", "endpoint")
RESERVED_LABELS = frozenset((*_OF_SERIES, *_OF_METRICS, *_OF_ALERTS, *_OF_PROMETHEUS))


def parse_labels(given: Mapping[str, Any]) -> Labels:
    """Return labels in the order of their names, or raise ValueError."""
    if len(given) > MAX_LABELS:
        raise ValueError(f"expected at most {MAX_LABELS} labels")
    for name, value in given.items():
        if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_]{0,62}", name):
            raise ValueError("the name of a label needs a letter, and then at most 62 letters, digits and underscores")
        if name in RESERVED_LABELS:
            raise ValueError(f"meshkit or Prometheus sets the label {name}, so use a name such as target_{name}")
        if not (isinstance(value, str) and 0 < len(value) <= MAX_LABEL_LENGTH):
            raise ValueError(f"the label {name} needs 1 to {MAX_LABEL_LENGTH} characters")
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


DEFAULT_TIMEOUT_S = 3.0
DEFAULT_INTERVAL_S = 10.0

# Minimum and maximum of intervals and timeouts in seconds.
MIN_S = 1e-5
MAX_S = 7 * 86400.0


MAX_RETRIES = 5
RETRY_PAUSE_S = 0.2

OPTIONAL_FIELDS = frozenset(
    {
        "auth",
        "checks",
        "client",
        "dont_fragment",
        "iterative",
        "matches",
        "query_class",
        "rcodes",
        "redirects",
        "route",
        "secret",
        "starttls",
        "steps",
        "tls_versions",
        "ttl",
    }
)
"""JSON contains these fields only if they are set. Stored results of CronJobs refer to a digest of that JSON."""

USUAL_REDIRECTS = "usual_redirects"
"""The key for an HTTP target without a number of redirects.

Stored probes without this key follow no redirects, as when they were scheduled.
"""

ANY_SIZE = "any_size"
"""The key for an HTTP target without ``max_bytes``. Stored probes without this key keep the number in the target."""


class ProbeTarget(Protocol):
    """The settings of one mechanism, in a frozen dataclass of JSON values."""

    mechanism: ClassVar[str]

    def observe(self, resources: Any, record: Sample) -> Steps:
        """Probe the target once, and write the results to ``record``.

        Raise ProbeFailed or OSError if the probe fails. At the deadline, the loop raises Expired in this generator.
        """


@dataclass(frozen=True, slots=True)
class Probe:
    """A target with a schedule and expectations."""

    id: str
    series: Series
    target: ProbeTarget
    interval_s: float = DEFAULT_INTERVAL_S
    timeout_s: float = DEFAULT_TIMEOUT_S
    expect: tuple[str, ...] = field(default=())
    retries: int = 0
    labels: Labels = ()

    @property
    def longest_s(self) -> float:
        """The seconds that the probe can take with all retries."""
        return get_longest_s(self.timeout_s, self.retries)

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake. Only the targets that support TLS have this property."""
        return getattr(self.target, "uses_tls", False)

    def as_json(self) -> dict[str, Any]:
        """Return the probe as a JSON object."""
        names = target_json.get_field_types(mechanisms.get_target_class(self.target.mechanism))
        target = {name: target_json.dump(getattr(self.target, name)) for name in names}
        optional = {
            "retries": self.retries,
            "labels": dict(self.labels),
            USUAL_REDIRECTS: target.get("redirects", 0) is None,
            ANY_SIZE: target.get("max_bytes", 0) is None,
        }
        if optional[ANY_SIZE]:
            target["max_bytes"] = MAX_BYTES
        return {
            "id": self.id,
            "series": asdict(self.series),
            "mechanism": self.target.mechanism,
            "target": {key: value for key, value in target.items() if value or key not in OPTIONAL_FIELDS},
            "interval_s": self.interval_s,
            "timeout_s": self.timeout_s,
            "expect": list(self.expect),
            **{key: value for key, value in optional.items() if value},
        }


def get_longest_s(timeout_s: float, retries: int) -> float:
    """Return the seconds that a probe can take with all retries."""
    return timeout_s + retries * (RETRY_PAUSE_S + timeout_s)


def list_references(probes: Iterable[Probe]) -> frozenset[SecretReference]:
    """Return the secrets that probes need."""
    return frozenset(reference for probe in probes for _, reference in target_json.find_references(probe.target))


def group_labels(probes: Iterable[Probe]) -> dict[Series, Labels]:
    """Return the user's labels of each series that has any. If entries share a series, the first value counts."""
    found: dict[Series, dict[str, str]] = {}
    for probe in probes:
        for name, value in probe.labels:
            found.setdefault(probe.series, {}).setdefault(name, value)
    return {series: tuple(labels.items()) for series, labels in found.items()}


def group_expectations(probes: Iterable[Probe]) -> dict[Series, tuple[str, ...]]:
    """Return the expectations of each series. Several entries can probe the same layer, and so share a series."""
    found: dict[Series, tuple[str, ...]] = {}
    for probe in probes:
        texts = (part.strip() for text in probe.expect for part in text.split(","))
        found[probe.series] = tuple(dict.fromkeys((*found.get(probe.series, ()), *texts)))
    return found


def parse_probe(data: Mapping[str, Any]) -> Probe:
    """Create a probe from a JSON object. Raise ValueError with the name of an invalid key."""
    try:
        name = _text(data["id"], "id")
        try:
            return Probe(
                id=name,
                series=Series(**{key: _text(value, key) for key, value in data["series"].items()}),
                target=_parse_target(data),
                interval_s=_seconds(data["interval_s"], "interval_s"),
                timeout_s=_seconds(data["timeout_s"], "timeout_s"),
                expect=tuple(_text(entry, "expect") for entry in data["expect"]),
                retries=_retries(data.get("retries", 0)),
                labels=parse_labels(data.get("labels", {})),
            )
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from error
    except KeyError as error:
        raise ValueError(f"invalid probe: {error} is missing") from error
    except (TypeError, AttributeError) as error:
        raise ValueError(f"invalid probe: {error}") from error


def create_target(mechanism: str, values: Mapping[str, Any]) -> ProbeTarget:
    """Create a mechanism's target from the user's values, or raise ValueError."""
    usual = {"redirects": None, "max_bytes": None} if mechanism == "http" else {}
    target: ProbeTarget = target_json.load(mechanisms.get_target_class(mechanism), {**usual, **values})
    return target


def _parse_target(data: Mapping[str, Any]) -> ProbeTarget:
    values = {**data["target"]}
    if data.get(USUAL_REDIRECTS):
        values.setdefault("redirects", None)
    if data.get(ANY_SIZE):
        values["max_bytes"] = None
    target: ProbeTarget = target_json.load(mechanisms.get_target_class(data["mechanism"]), values)
    return target


def _retries(value: Any) -> int:
    if value not in range(MAX_RETRIES + 1):
        raise ValueError(f"retries is not a number from 0 to {MAX_RETRIES}")
    return int(value)


def _text(value: Any, key: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{key} is not a string")
    return value


def _seconds(value: Any, key: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not MIN_S <= value < MAX_S:
        raise ValueError(f"{key} is not a number of seconds from {MIN_S} to {MAX_S:.0f}")
    return float(value)
