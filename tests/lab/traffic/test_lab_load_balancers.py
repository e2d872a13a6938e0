"""Test when the lab's load balancers use a pod."""

from __future__ import annotations

from typing import Any

from meshkit.lab.traffic.lab_load_balancers import LoadBalancers

OLD, NEW = "10.151.0.2", "10.151.0.3"
DELAY_S = 30
LISTENER = "ip daddr 10.99.1.1 tcp dport 443"


def service(**spec: Any) -> dict[str, Any]:
    """Return a Service with a load balancer."""
    return {
        "metadata": {"namespace": "consul", "name": "gateway", "uid": "1"},
        "spec": {"type": "LoadBalancer", "ports": [{"name": "tls", "protocol": "TCP", "port": 443}]} | spec,
        "status": {"loadBalancer": {"ingress": [{"ip": "10.99.1.1"}]}},
    }


def endpoints(ready: dict[str, bool], namespace: str = "consul") -> dict[str, Any]:
    """Return an EndpointSlice with the readiness of each address."""
    return {
        "metadata": {"namespace": namespace, "labels": {"kubernetes.io/service-name": "gateway"}},
        "addressType": "IPv4",
        "ports": [{"name": "metrics", "port": 9100}, {"name": "tls", "port": 8443}],
        "endpoints": [{"addresses": [address], "conditions": {"ready": state}} for address, state in ready.items()],
    }


def find_targets(balancers: LoadBalancers, ready: dict[str, bool], now: float, delay_s: float = DELAY_S) -> list[str]:
    """Return the addresses to which the load balancer sends connections."""
    slices = [endpoints(ready), endpoints({"10.151.0.9": True}, "other")]
    rules = balancers.update([service()], slices, delay_s, now).get("nat_prerouting", ())
    return [rule.split()[-1].removesuffix(":8443") for rule in rules if "dnat" in rule]


def test_delay_starts_when_pod_is_ready() -> None:
    balancers = LoadBalancers()
    assert find_targets(balancers, {NEW: False}, 0) == []
    assert find_targets(balancers, {NEW: True}, 100) == []
    assert find_targets(balancers, {NEW: True}, 129) == []
    assert balancers.is_waiting
    assert find_targets(balancers, {NEW: True}, 130) == [NEW]
    assert not balancers.is_waiting


def test_pods_from_before_delay_stay_until_they_are_unready() -> None:
    balancers = LoadBalancers()
    find_targets(balancers, {OLD: True}, 0, delay_s=0)
    assert find_targets(balancers, {OLD: True, NEW: True}, 1) == [OLD]
    assert find_targets(balancers, {OLD: False, NEW: True}, 2) == []
    assert find_targets(balancers, {OLD: True, NEW: True}, 31) == [NEW]


def test_kube_proxy_handles_other_services_and_load_balancers_without_delay() -> None:
    slices = [endpoints({OLD: True})]
    assert LoadBalancers().update([service()], slices, 0, 0) == {}
    assert not any(LoadBalancers().update([service(type="ClusterIP")], slices, DELAY_S, 0).values())


def test_other_sources_are_dropped() -> None:
    balancers, slices = LoadBalancers(), [endpoints({OLD: True})]
    services = [service(loadBalancerSourceRanges=[" 10.99.2.0/24"])]
    balancers.update(services, slices, DELAY_S, 0)
    forward, drop = balancers.update(services, slices, DELAY_S, DELAY_S)["nat_prerouting"]
    assert forward.startswith(f"{LISTENER} ip saddr {{ 10.99.2.0/24 }} ")
    assert drop == f"{LISTENER} drop"
