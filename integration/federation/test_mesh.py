"""Test that two federated clusters work as one mesh, and that another run changes nothing."""

from __future__ import annotations

import json
import signal
from typing import Any
from xml.etree import ElementTree as ET

import pytest
from federation.mesh import SERVER, Mesh, wait_for, writes

from meshkit.lab import cluster_registry, toolchain

pytestmark = pytest.mark.lab

BOTH_WAYS = pytest.mark.parametrize("way", [1, -1], ids=["from the primary", "to the primary"])
STEPS = [
    "webhook",
    "certificates",
    "preflight",
    "trust",
    "gateways",
    "datacenters",
    "settings",
    "proxies",
    "verify",
    "dns",
    "failover",
]


def test_json_has_datacenters_and_steps(federated: Mesh) -> None:
    """The first datacenter is the primary, and each gateway has the address of its node."""
    result = federated.federate()

    assert (result["federation"], result["primary"]) == ("mesh", federated.names[0])
    gateways = {dc["name"]: dc["gateway"]["address"] for dc in result["datacenters"]}
    assert gateways == {name: cluster_registry.find(name).address for name in federated.names}
    assert [step["name"] for step in result["steps"]] == STEPS


def test_second_run_and_dry_run_change_nothing(federated: Mesh) -> None:
    """All objects of meshkit and Helm keep their versions."""
    before = versions(federated)

    planned = json.loads(federated.meshkit("federate", *federated.names, "--dry-run", "--output", "json").stdout)
    again = federated.federate()

    assert writes(planned) == writes(again) == []
    assert versions(federated) == before


def test_second_run_renders_no_chart(federated: Mesh, tmp_path, monkeypatch) -> None:
    """Helm has stored the objects of each release, and reading them is faster."""
    calls = tmp_path / "calls"
    calls.touch()
    helm = tmp_path / "helm"
    helm.write_text(f'#!/bin/sh\necho "$@" >>{calls}\nexec {toolchain.tool("helm")} "$@"\n')
    helm.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    federated.federate()

    assert "template" not in calls.read_text().split()


def test_status_json_has_expected_values(federated: Mesh) -> None:
    federated.wait_until_healthy()
    seen = federated.status()

    assert seen["federation"] == "mesh"
    assert [(dc["name"], dc["context"], dc["primary"]) for dc in seen["datacenters"]] == [
        (name, name, name == federated.names[0]) for name in federated.names
    ]
    for dc in seen["datacenters"]:
        assert dc["servers"] == [{"name": "consul-server-0", "healthy": True, "leader": True}]
        assert dc["gateway"]["address"] == cluster_registry.find(dc["name"]).address
        assert {c["name"] for c in dc["certificates"]} == {"meshkit-ca", "meshkit-server-cert"}
        assert all(c["not_after"].endswith("Z") for c in dc["certificates"])
        assert (dc["drift"], dc["error"]) == ([], "")
    first, second = federated.names
    assert seen["links"] == [
        {"from": a, "to": b, "healthy": True, "known": True, "reason": ""}
        for a, b in ((first, second), (second, first))
    ]


def test_logs_for_failure_reports_contain_all_components(federated: Mesh) -> None:
    logs = federated.read_logs(federated.names[0])

    assert [pod for pod in ("consul-server", "consul-mesh-gateway", "mesh-probe") if f"[pod/{pod}-" not in logs] == []


def test_status_works_without_state_directory(other_machine: Mesh) -> None:
    """The contexts identify the federation. No state directory is created."""
    contexts = [argument for name in other_machine.names for argument in ("--context", name)]

    done = other_machine.meshkit("status", *contexts, "--output", "json")

    assert json.loads(done.stdout)["healthy"] is True
    assert not other_machine.lab.state.exists()


def test_checks_pass_as_json_and_junit(federated: Mesh) -> None:
    results = federated.wait_for_checks()
    assert all(set(r) == {"code", "category", "check", "verdict", "detail", "hint", "caused_by"} for r in results)
    suites = ET.fromstring(federated.meshkit("check", "--output", "junit").stdout)  # noqa: S314 - our own output
    assert len(suites.findall("testsuite/testcase")) == len(results) > 10
    assert {suite.get("failures") for suite in suites} == {"0"}


@BOTH_WAYS
def test_intentions_apply_between_clusters(without_intentions: Mesh, way: int) -> None:
    """Requests are denied without an intention, allowed after meshkit allow and denied after meshkit deny."""
    source, target = without_intentions.names[::way]
    words = (f"mesh-probe-{source}", f"mesh-probe-{target}")
    assert without_intentions.request(source, target) == ""

    without_intentions.meshkit("allow", *words)
    wait_for(lambda: without_intentions.request(source, target) == target, "an allowed request")
    assert (*words, "allow") in without_intentions.intentions()

    without_intentions.meshkit("deny", *words)
    wait_for(lambda: without_intentions.request(source, target) == "", "a refused request")
    assert (*words, "deny") in without_intentions.intentions()


@BOTH_WAYS
def test_request_passes_both_gateways(without_intentions: Mesh, way: int) -> None:
    """The source's gateway connects to the other cluster, and the target's gateway connects to the mesh probe."""
    source, target = without_intentions.names[::way]
    without_intentions.meshkit("allow", f"mesh-probe-{source}", f"mesh-probe-{target}")
    wait_for(lambda: without_intentions.request(source, target) == target, "an allowed request")
    places = ((source, f"{target}.internal"), (target, f"mesh-probe-{target}.default"))
    before = [without_intentions.connections(*place) for place in places]

    assert without_intentions.request(source, target) == target

    assert all(
        now > then for now, then in zip((without_intentions.connections(*p) for p in places), before, strict=True)
    )


@pytest.mark.parametrize("selector", ["component=mesh-gateway", "app=mesh-probe"])
def test_envoys_ping_their_consul_server(federated: Mesh, selector: str) -> None:
    """Without pings, an Envoy never notices that the server's node is lost."""
    dump = json.loads(federated.read_envoy(federated.names[0], selector, "/config_dump?resource=static_clusters"))

    (cluster,) = (each["cluster"] for each in dump["configs"] if each["cluster"]["name"] == "local_agent")
    (options,) = cluster["typed_extension_protocol_options"].values()
    pings = options["explicit_http_config"]["http2_protocol_options"]["connection_keepalive"]
    assert options["common_http_protocol_options"]["max_requests_per_connection"] == 1
    assert int(pings["interval"].removesuffix("s")) > 15, "Consul closes connections with more frequent pings"


@BOTH_WAYS
def test_gateways_send_tcp_keepalives(federated: Mesh, way: int) -> None:
    """Connections for services and for Consul servers both have keepalives."""
    here, there = federated.names[::way]
    text = federated.read_envoy(here, "component=mesh-gateway", "/config_dump?resource=dynamic_active_clusters")

    clusters = [each["cluster"] for each in json.loads(text)["configs"]]
    remote = [each for each in clusters if each["name"].startswith((f"{there}.internal.", f"server.{there}."))]
    assert [each["upstream_connection_options"]["tcp_keepalive"]["keepalive_time"] for each in remote] == [60, 60]


def test_pods_can_only_reach_other_cluster_through_mesh(federated: Mesh) -> None:
    """The address of a pod is reachable only in its own cluster."""
    here, there = federated.names
    pod = federated.lab.get(there, "-n", "consul", "pod", "consul-server-0")
    fetch = ("curl", "-ks", "-m", "3", "-o", "/dev/null", "-w", "%{http_code}")
    url = f"https://{pod['status']['podIP']}:8501/v1/status/leader"

    inside = federated.execute(there, SERVER, *fetch, url)
    outside = federated.execute(here, SERVER, *fetch, url, check=False)

    assert (inside, outside) == ("200", "000")


@BOTH_WAYS
def test_services_of_other_cluster_are_in_dns_and_catalog(federated: Mesh, way: int) -> None:
    """Pods can resolve ``SERVICE.service.DATACENTER.consul`` and read the other datacenter's catalog over HTTPS."""
    here, there = federated.names[::way]
    service = f"mesh-probe-{there}"
    pods = federated.lab.get(there, "-n", "consul", "pods", "-l", "app=mesh-probe")["items"]
    address = pods[0]["status"]["podIP"]

    answer = federated.execute(here, SERVER, "nslookup", f"{service}.service.{there}.consul", "consul-dns.consul")
    assert address in answer

    fetch = (
        'printf "X-Consul-Token: %s" "$(cat /secrets/agent/value)" > /tmp/header && curl -fsS -H @/tmp/header '
        "--cacert /consul/tls/ca/ca.crt "
        f"'https://consul-server:8501/v1/catalog/service/{service}?dc={there}'"
    )
    found = json.loads(federated.execute(here, SERVER, "sh", "-c", fetch))
    assert [(entry["ServiceName"], entry["Datacenter"]) for entry in found] == [(service, there)]


@pytest.mark.usefixtures("bystander")
def test_dns_is_enabled_in_all_pods_and_disabled_again(federated: Mesh) -> None:
    """Running ``meshkit dns enable`` twice changes nothing more, and ``meshkit dns disable`` restores the Corefile."""
    here, there = federated.names
    name = f"mesh-probe-{there}.service.{there}.consul"

    def read() -> dict[str, Any]:
        return federated.lab.get(here, "-n", "kube-system", "configmap", "coredns")

    before = read()
    federated.stop_at("DNS server not reloaded yet", signal.SIGKILL, "dns", "enable")
    federated.meshkit("dns", "enable")
    enabled = read()
    assert f"Name:\t{name}" in federated.execute(here, SERVER, "nslookup", name)

    federated.meshkit("dns", "enable")
    assert read() == enabled

    federated.meshkit("dns", "disable")
    assert read()["data"] == before["data"]
    assert "meshkit-dns" not in federated.kubectl(here, "get", "services")


def versions(mesh: Mesh) -> dict[str, str]:
    """Return a version of each object that a run could change. The version changes with the object's configuration."""
    kinds = "secrets,configmaps,services,serviceaccounts,statefulsets,deployments,networkpolicies,poddisruptionbudgets"
    found = {}
    for context in mesh.names:
        for item in mesh.lab.get(context, "-n", "consul", kinds)["items"]:
            if item["metadata"]["name"].startswith("mesh-probe-results-"):
                continue  # agents may still store the results of an earlier module's schedule
            if (item["kind"], item["metadata"]["name"]) == ("ConfigMap", "mesh-gateway-addresses"):
                continue  # a new keeper may still store the addresses
            if item["kind"] not in ("StatefulSet", "Deployment", "PodDisruptionBudget"):  # their status changes
                found[f"{context}/{item['kind']}/{item['metadata']['name']}"] = item["metadata"]["resourceVersion"]
            else:
                generation = str(item["metadata"]["generation"])
                found[f"{context}/{item['kind']}/{item['metadata']['name']}"] = generation
    return found
