"""Find the NetworkPolicies that keep a workload from reaching the proxies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.backends.base.kube import Manifest
from meshkit.expose.proxy_objects import POD_LABELS
from meshkit.kubernetes import is_selected


def find_blocking(
    policies: Sequence[Manifest], labels: Mapping[str, str], port: int, *, is_local: bool = True
) -> list[str]:
    """Return the egress policies of pods with these labels, unless a rule may allow the proxies' port.

    Assume that address blocks and namespace selectors match. ``is_local`` proxies are in the pods' own namespace.
    """
    limiting = {
        each["metadata"]["name"]: each["spec"].get("egress") or ()
        for each in policies
        if "Egress" in each["spec"].get("policyTypes", ()) and is_selected(each["spec"].get("podSelector"), labels)
    }
    rules = (rule for listed in limiting.values() for rule in listed)
    return [] if any(_can_allow(rule, port, is_local=is_local) for rule in rules) else sorted(limiting)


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
