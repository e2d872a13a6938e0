"""Test the objects of the light chart, such as names, labels, Services, disruption budgets and NetworkPolicies."""

from __future__ import annotations

from typing import Any

import pytest

from charts.rendering import NAMES, containers, find, meshkit_values, render, with_value, workloads

OFFICIAL_NAMES = {
    ("StatefulSet", "consul-server"),
    ("ConfigMap", "consul-server-config"),
    ("ServiceAccount", "consul-server"),
    ("Service", "consul-server"),
    ("Service", "consul-dns"),
    ("Service", "consul-mesh-gateway"),
    ("Deployment", "consul-mesh-gateway"),
    ("ServiceAccount", "consul-mesh-gateway"),
    ("PodDisruptionBudget", "consul-server"),
}
OFFICIAL_LABELS = {"app", "chart", "heritage", "release", "component"}


def test_names_and_labels_are_those_of_official_chart() -> None:
    manifests = render("consul", meshkit_values("consul", servers=3))

    assert {(m["kind"], m["metadata"]["name"]) for m in manifests} >= OFFICIAL_NAMES
    assert [m["metadata"]["name"] for m in manifests if not set(m["metadata"]["labels"]) >= OFFICIAL_LABELS] == []
    assert {m["metadata"]["labels"]["app"] for m in manifests} == {"consul"}


def test_volume_claim_names_are_those_of_official_chart() -> None:
    """Volume claims are named ``data-<namespace>-consul-server-N``.

    Servers therefore keep their data if users switch charts.
    """
    servers = find(render("consul", meshkit_values("consul")), "StatefulSet", "consul-server")

    assert [c["metadata"]["name"] for c in servers["spec"]["volumeClaimTemplates"]] == ["data-consul"]


def test_services_select_listening_pods() -> None:
    """Each selector matches a workload, and each target port belongs to one of its containers."""
    manifests = render("consul", meshkit_values("consul"))

    for service in (m for m in manifests if m["kind"] == "Service"):
        selector = service["spec"]["selector"]
        chosen = [spec for _, labels, spec in workloads(manifests) if selector.items() <= labels.items()]
        assert len(chosen) == 1, service["metadata"]["name"]
        ports = {p["containerPort"] for c in chosen[0]["containers"] for p in c.get("ports", ())}
        assert {p["targetPort"] for p in service["spec"]["ports"]} <= ports, service["metadata"]["name"]


def test_public_gateway_service_selects_gateways() -> None:
    # The chart doesn't create this Service, which selects by app and component and uses port 8443.
    manifests = render("consul", meshkit_values("consul"))

    public = {"app": "consul", "component": "mesh-gateway"}
    chosen = [spec for _, labels, spec in workloads(manifests) if public.items() <= labels.items()]

    assert [[p["containerPort"] for p in spec["containers"][0]["ports"]] for spec in chosen] == [[8443, 20200]]


@pytest.mark.parametrize(("servers", "away"), [(1, None), (3, 1), (5, 2)])
def test_disruption_budget_keeps_majority_of_servers(servers: int, away: int | None) -> None:
    # A single server has no disruption budget, because the budget would only block node drains.
    manifests = render("consul", meshkit_values("consul", servers=servers))

    assert find(manifests, "StatefulSet", "consul-server")["spec"]["replicas"] == servers
    assert _budgets(manifests).get("consul-server") == away


@pytest.mark.parametrize(("gateways", "away"), [(1, None), (2, 1)])
def test_disruption_budget_for_several_gateways(gateways: int, away: int | None) -> None:
    manifests = render("consul", meshkit_values("consul", gateways=gateways))

    assert _budgets(manifests).get("consul-mesh-gateway") == away


def test_disruption_budget_from_values() -> None:
    values = with_value(meshkit_values("consul", servers=5), "server.disruptionBudget.maxUnavailable", 1)

    assert _budgets(render("consul", values))["consul-server"] == 1


@pytest.mark.parametrize("name", ["consul-server", "consul-mesh-gateway"])
def test_pods_prefer_different_nodes_and_zones(name: str) -> None:
    # The anti-affinity is only a preference, so that three servers can run in a cluster with one node.
    manifests = render("consul", meshkit_values("consul", servers=3, gateways=2))
    (pod,) = (spec for w, _, spec in workloads(manifests) if w.endswith(f" {name}"))

    spread = pod["affinity"]["podAntiAffinity"]

    assert list(spread) == ["preferredDuringSchedulingIgnoredDuringExecution"]
    terms = [term["podAffinityTerm"] for term in spread["preferredDuringSchedulingIgnoredDuringExecution"]]
    assert [t["topologyKey"] for t in terms] == ["kubernetes.io/hostname", "topology.kubernetes.io/zone"]


def test_affinity_can_be_a_template() -> None:
    # Values files for the official chart contain affinity as text with templates.
    text = "nodeAffinity: {}\npodAntiAffinity: {note: '{{ template \"consul.name\" . }}'}\n"
    values = with_value(meshkit_values("consul"), "server.affinity", text)
    values = with_value(values, "server.tolerations", "- operator: Exists\n")
    values = with_value(values, "server.nodeSelector", "kubernetes.io/os: linux\n")

    pod = find(render("consul", values), "StatefulSet", "consul-server")["spec"]["template"]["spec"]

    assert pod["affinity"] == {"nodeAffinity": {}, "podAntiAffinity": {"note": "consul"}}
    assert pod["tolerations"] == [{"operator": "Exists"}]
    assert pod["nodeSelector"] == {"kubernetes.io/os": "linux"}


def test_only_mesh_can_connect_to_server_ports() -> None:
    """Gateways can connect to the RPC port, servers to each other, the namespace to the API, and all pods to DNS."""
    policy = find(render("consul", meshkit_values("consul")), "NetworkPolicy", "consul-server")["spec"]

    assert policy["policyTypes"] == ["Ingress"]
    assert {_who(rule): sorted({p["port"] for p in rule["ports"]}) for rule in policy["ingress"]} == {
        "mesh-gateway": [8300],
        "server": [8300, 8301, 8302],
        "own namespace": [8501, 8503],
        "every pod": [8600],
    }


def test_anyone_can_connect_to_gateway_port() -> None:
    policy = find(render("consul", meshkit_values("consul")), "NetworkPolicy", "consul-mesh-gateway")["spec"]

    assert policy["ingress"] == [{"ports": [{"port": 8443, "protocol": "TCP"}]}]


def test_only_own_jobs_can_use_upstreams_of_probe() -> None:
    """The agent's port is also open to kube-system."""
    values = meshkit_values("mesh-probe")

    own, system, jobs, monitoring = find(render("mesh-probe", values), "NetworkPolicy", "mesh-probe")["spec"]["ingress"]

    assert own == {"ports": [{"port": 20000, "protocol": "TCP"}]}
    assert system == {
        "from": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}}],
        "ports": [{"port": 9100, "protocol": "TCP"}],
    }
    assert jobs == {
        "from": [{"podSelector": {"matchLabels": {"app": "mesh-probe", "component": "job"}}}],
        "ports": [{"port": 9102, "protocol": "TCP"}],
    }
    assert monitoring["ports"] == [{"port": 9100, "protocol": "TCP"}]
    (namespaces,) = monitoring["from"]
    assert namespaces["namespaceSelector"]["matchExpressions"][0]["values"] == ["monitoring"]


@pytest.mark.parametrize("chart", NAMES)
def test_port_names_are_valid(chart: str) -> None:
    """Port names have at most 15 characters and are unique in their container, even if datacenter names are similar."""
    values = meshkit_values(chart)
    if chart == "mesh-probe":
        similar = [{"service": "p", "datacenter": f"europe-west-{n}", "port": 9100 + n} for n in (1, 2, 3)]
        values = with_value(values, "upstreams", similar)

    for name, container in containers(render(chart, values)):
        ports = [port["name"] for port in container.get("ports", ())]
        assert len(set(ports)) == len(ports), name
        assert max(map(len, ports), default=0) <= 15, name


def test_single_server_advertises_service_address() -> None:
    """A single server advertises the address of its Service.

    If there are several servers, each advertises its own address.
    """
    for servers, stable in ((1, True), (3, False)):
        pod = find(render("consul", meshkit_values("consul", servers=servers)), "StatefulSet", "consul-server")
        container = pod["spec"]["template"]["spec"]["containers"][0]
        assert ("-advertise-wan=$(CONSUL_SERVER_API_SERVICE_HOST)" in container["args"]) is stable


def _budgets(manifests: list[dict[str, Any]]) -> dict[str, int]:
    found = (m for m in manifests if m["kind"] == "PodDisruptionBudget")
    return {m["metadata"]["name"]: m["spec"]["maxUnavailable"] for m in found}


def _who(rule: dict[str, Any]) -> str:
    peer = rule["from"][0]
    if peer == {"namespaceSelector": {}}:
        return "every pod"
    if peer == {"podSelector": {}}:
        return "own namespace"
    component: str = peer["podSelector"]["matchLabels"]["component"]
    return component
