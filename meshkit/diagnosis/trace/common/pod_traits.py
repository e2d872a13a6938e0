"""Find what sets failing pods apart from working pods of the same service."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.kubernetes import Manifest, get_labels, get_value

LABELS = {
    "topology.kubernetes.io/zone": "zone",
    "pod-template-hash": "revision",
    "controller-revision-hash": "revision",
}


def describe_shared(failing: Sequence[Manifest], working: Sequence[Manifest]) -> str:
    """Return the node, zone, image or revision of all failing pods that no working pod has, or an empty string."""
    if not failing or not working:
        return ""
    shared = set.intersection(*map(_list_traits, failing)).difference(*map(_list_traits, working))
    subject = "pods have" if len(failing) > 1 else "pod has"
    return f"only the affected {subject} {' and '.join(sorted(shared))}" if shared else ""


def _list_traits(pod: Manifest) -> set[str]:
    traits = [("node", get_value(pod, "spec.nodeName"))]
    traits += [("image", each.get("image")) for each in get_value(pod, "spec.containers") or ()]
    traits += [(name, get_labels(pod).get(label)) for label, name in LABELS.items()]
    return {f"{name} {value}" for name, value in traits if value}
