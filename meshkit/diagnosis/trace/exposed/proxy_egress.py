"""Find the NetworkPolicies that keep a workload from reaching the proxies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.base.kubernetes import Manifest, get_name, is_selected
from meshkit.services.expose.pod.proxy_names import POD_LABELS


def find_blocking(
    policies: Sequence[Manifest], labels: Mapping[str, str] | None, port: int, *, is_local: bool = True
) -> list[str]:
    """Return the egress policies of pods with these labels, unless a rule may allow the proxies' port.

    Assume that address blocks and namespace selectors match. ``is_local`` proxies are in the pods' own namespace.
    Without labels, return policies only if no pod of the namespace can pass.
    """
    specs = {get_name(each): each["spec"] for each in policies if "Egress" in each["spec"].get("policyTypes", ())}
    if labels is not None:
        specs = {name: spec for name, spec in specs.items() if is_selected(spec.get("podSelector"), labels)}
    elif all(spec.get("podSelector") for spec in specs.values()):
        return []
    rules = (rule for spec in specs.values() for rule in spec.get("egress") or ())
    return [] if any(_can_allow(rule, port, is_local=is_local) for rule in rules) else sorted(specs)


def _can_allow(rule: Manifest, port: int, *, is_local: bool) -> bool:
    peers = (peer for peer in rule.get("to") or [{}] if is_local or peer.keys() != {"podSelector"})
    has_peer = any(is_selected(peer.get("podSelector"), POD_LABELS) for peer in peers)
    return has_peer and any(_has_port(each, port) for each in rule.get("ports") or [{}])


def _has_port(entry: Manifest, port: int) -> bool:
    """Return whether an entry of a rule's ports contains a TCP port. An entry without a port contains all."""
    first = entry.get("port", port)
    if entry.get("protocol", "TCP") != "TCP" or not isinstance(first, int):
        return False
    last: int = entry.get("endPort", first)
    return first <= port <= last
