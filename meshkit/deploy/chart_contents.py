"""Find the CRDs of a chart, and what its templates may read from a cluster."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy import release_values, rendered_objects

CRD = "CustomResourceDefinition"
APIS = "APIVersions"
LOOKUP = "lookup"
REVISION = "Revision"
_INPUT = re.compile(rf"\b(?:{APIS}|{LOOKUP}|{REVISION})\b")
_CHART = r"(?:\./)?[^/]+/(?:charts/[^/]+/)*"


@dataclass(frozen=True)
class ChartContents:
    """The objects in crds/ of a chart and its subcharts. ``inputs`` has APIS, LOOKUP and REVISION, if they occur."""

    crds: Sequence[Manifest] = field(default=(), repr=False)
    inputs: frozenset[str] = frozenset()

    def can_read(self, values: Mapping[str, Any], *inputs: str) -> bool:
        """Return whether the rendering may depend on one of these inputs. Values can contain templates too."""
        texts = (text for _, text in release_values.list_texts(values) if "{{" in text)
        return not self.inputs.union(*map(_INPUT.findall, texts)).isdisjoint(inputs)


def read(files: Mapping[str, bytes]) -> ChartContents:
    """Return the contents of the files in a chart's archive."""
    crds: list[Manifest] = []
    inputs: set[str] = set()
    for name, content in files.items():
        if re.fullmatch(_CHART + r"crds/.*\.(yaml|yml|json)", name, re.IGNORECASE):
            with suppress(UsageError):  # Helm reads these files only for an install
                crds += rendered_objects.parse(content)
        elif re.fullmatch(_CHART + r"charts/[^/]+\.tgz", name):
            inputs |= {APIS, LOOKUP, REVISION}
        elif b"{{" in content and not name.endswith(".md"):
            inputs.update(_INPUT.findall(content.decode(errors="replace")))
    return ChartContents(crds, frozenset(inputs))


def list_kinds(manifest: Manifest) -> list[tuple[str, str]]:
    """Return the API versions with the kind that a CRD adds, or nothing for another object."""
    versions = get_value(manifest, "spec.versions") if manifest["kind"] == CRD else None
    group = get_value(manifest, "spec.group")
    kind = str(get_value(manifest, "spec.names.kind"))
    if not isinstance(versions, list):
        return []
    return [(f"{group}/{each.get('name')}", kind) for each in versions if get_value(each, "served")]
