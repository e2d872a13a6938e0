"""Determine on which nodes the pods of a datacenter may run: their node selectors and tolerations."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import yaml

from meshkit.base.kubernetes import OS_LABEL, Manifest, get_value
from meshkit.base.model.federation import Datacenter
from meshkit.base.yaml import yaml_loader
from meshkit.mesh.consul.common_values import nest_values

LINUX = {OS_LABEL: "linux"}
KEYS = ("nodeSelector", "tolerations")
PROBE = "probe"


_KEEP_OUT = frozenset({"NoSchedule", "NoExecute"})


@dataclass(frozen=True)
class Placement:
    """A pod's node selector and tolerations. The default is that of a pod without settings from the user."""

    selector: Mapping[str, Any] = field(default_factory=LINUX.copy)
    tolerations: Sequence[Manifest] = ()

    def accepts(self, labels: Mapping[str, str], taints: Sequence[Manifest]) -> bool:
        """Return whether the pod may run on a node with these labels and taints."""
        selected = all((LINUX | dict(labels)).get(key) == str(value) for key, value in self.selector.items())
        blocking = (taint for taint in taints if taint.get("effect") in _KEEP_OUT)
        return selected and all(any(_tolerates(each, taint) for each in self.tolerations) for taint in blocking)

    def to_spec(self) -> Manifest:
        """Return the fields for a pod's spec."""
        return {"nodeSelector": dict(self.selector), "tolerations": list(self.tolerations)}


def create_values(parts: Sequence[str]) -> dict[str, Any]:
    """Return Helm values that keep these parts off Windows nodes. Both charts take the selector as a string."""
    return nest_values({f"{part}.nodeSelector": f"{OS_LABEL}: linux" for part in parts})


def get_probe_values(datacenter: Datacenter) -> dict[str, Any]:
    """Return the user's node selector and tolerations of the mesh probe. Probe jobs and the demo use them too."""
    return {key: datacenter.probe[key] for key in KEYS if key in datacenter.probe}


def get_placement(datacenter: Datacenter, part: str) -> Placement:
    """Return the placement of the mesh probe, or of a part in the Consul chart's values.

    Values that only Helm can evaluate exclude no node: ignore such a selector, and tolerate all taints.
    """
    values = datacenter.probe if part == PROBE else get_value(datacenter.values, part)
    if not isinstance(values, Mapping):
        values = {}
    selector = _parse(values.get("nodeSelector"))
    tolerations = _parse(values.get("tolerations")) or []
    chosen = selector if isinstance(selector, Mapping) else {}
    is_valid = isinstance(tolerations, list) and all(isinstance(each, Mapping) for each in tolerations)
    return Placement(
        {key: value for key, value in (LINUX | dict(chosen)).items() if value is not None},
        tuple(tolerations) if is_valid else ({"operator": "Exists"},),
    )


def _parse(value: Any) -> Any:
    """Return the YAML in a string. Return templates, invalid YAML and other types unchanged."""
    if not isinstance(value, str) or "{{" in value:
        return value
    try:
        return yaml.load(value, yaml_loader.SAFE)  # noqa: S506 - a safe loader
    except (yaml.YAMLError, ValueError):
        return value


def _tolerates(toleration: Manifest, taint: Manifest) -> bool:
    """Return whether a toleration matches a taint. An empty key or effect matches all keys or effects."""
    if any(toleration.get(name) and toleration[name] != taint.get(name) for name in ("key", "effect")):
        return False
    if toleration.get("operator") not in (None, "", "Equal"):
        return True
    return str(toleration.get("value") or "") == str(taint.get("value") or "")
