"""Test outages, their evidence and their notifications in a real federation."""

import json
import time

import pytest
from federation.mesh import NAMESPACE, wait_for
from lab_clusters import CUTS_LINKS, FIRST, SECOND
from outages.faults import cut, respond
from outages.world import CANARY, SHOP, World
from probes.seen import wait_for_probes

from meshkit.probes.control.agent_names import PROBE_SELECTOR

pytestmark = [pytest.mark.lab, CUTS_LINKS]
CALLER = """
import http.client, time
for _ in range(100):
    connection = http.client.HTTPConnection("both")
    connection.request("GET", "/")
    connection.getresponse().read()
    time.sleep(0.5)
"""
"""Calls the exposure for 50 s. The proxies don't record the requests of probes."""


@pytest.fixture(scope="module")
def world(federated):
    made = World(federated.lab)
    made.install()
    made.create_secrets()
    federated.meshkit("expose", *(f"{name}/{SHOP}/web" for name in made.names), f"--to={FIRST}/{SHOP}", "--as=both")
    made.schedule(every_s=2)
    wait_for_probes(federated)
    yield made
    for name in made.names:
        made.lab.kubectl(name, "delete", "namespace", SHOP, "--wait=false")


def list_alerts(world, name, **labels):
    alerts = [alert for message in world.read_messages(name) for alert in message["alerts"]]
    return [alert for alert in alerts if labels.items() <= alert["labels"].items()]


def test_test_message_arrives_and_is_resolved(world):
    assert f"from {FIRST}, {SECOND}" in world.probe("schedule", "test").stdout
    for name in world.names:
        assert [each["status"] for each in list_alerts(world, name, alertname="MeshProbeTest")] == [
            "firing",
            "resolved",
        ]


def test_agent_may_read_only_its_secret_and_nearby_namespaces(world):
    def can(namespace, *words):
        account = f"--as=system:serviceaccount:{NAMESPACE}:mesh-probe"
        return world.lab.kubectl(FIRST, "-n", namespace, "auth", "can-i", *words, account, check=False).strip()

    assert {can(NAMESPACE, "get", "secret/probe-webhook"), can(SHOP, "get", "pods")} == {"yes"}
    assert {can(NAMESPACE, "get", "secrets"), can("default", "get", "pods"), can("kube-public", "list", "events")} == {
        "no"
    }


def test_cut_is_one_outage_although_agent_restarts_and_receiver_hangs(world):
    began = time.time()
    world.lab.meshkit("allow", "one", "another")
    with respond("silent", "hook")(world, FIRST), cut()(world, FIRST):
        world.wait_for_outage(began, lambda each: each.effects, "the failover of the exposure")
        wait_for(lambda: "notifications fail" in str(world.read_report(began).notes), "a failed message")
        ongoing = world.probe("results", check=False)
        world.lab.kubectl(FIRST, "-n", NAMESPACE, "delete", "pod", "-l", PROBE_SELECTOR)
        wait_for(lambda: not world.read_report(began).missing, "a new agent")
    outage = world.wait_for_outage(began, lambda each: each.effects and each.ended, "the end of the outage")

    assert (ongoing.returncode, "ongoing)" in ongoing.stdout) == (1, True)
    text = world.probe("results", check=False).stdout
    assert text.count(f"{FIRST} ↔ {SECOND}  network: connections to the gateways on TCP 443 timed out") == 1
    assert f"affected: gateway, rpc and mesh probes; both was served by {FIRST}" in text
    assert "ran meshkit allow one another" in str(outage.coincidences)
    for name in world.names:
        labels = {"probe": "network", "kind": "down"}
        wait_for(lambda name=name, labels=labels: len(list_alerts(world, name, **labels)) > 1, "both messages")
        assert [each["status"] for each in list_alerts(world, name, **labels)] == ["firing", "resolved"]
    traced = world.lab.meshkit("trace", f"{FIRST}/{SHOP}", f"{SECOND}/{SHOP}/web", "-o", "json", check=False)
    assert "TCP 443 timed out" in str(json.loads(traced.stdout)["recent_outages"])
    stored = world.lab.kubectl(FIRST, "-n", NAMESPACE, "get", "configmaps,pods,events", "-o", "json")
    log = world.lab.kubectl(FIRST, "-n", NAMESPACE, "logs", "deploy/mesh-probe", "-c", "agent")
    assert CANARY not in ongoing.stdout + ongoing.stderr + stored + log


def test_failing_requests_of_a_caller_are_an_outage_with_two_messages(world):
    began = time.time()
    ends = f"{FIRST}/{SHOP}", f"{SECOND}/{SHOP}/both"
    assert "3 samples, 0 failed" in world.probe("run", *ends, "--count=3").stdout

    with respond("failing")(world, FIRST), respond("failing")(world, SECOND):
        world.lab.kubectl(FIRST, "-n", SHOP, "exec", "hook", "--", "python3", "-c", CALLER)
    world.wait_for_outage(began, lambda each: each.layer == "requests" and each.ended, "the end of the failures")

    wait_for(lambda: len(list_alerts(world, FIRST, layer="requests")) > 1, "both messages")
    first, last = list_alerts(world, FIRST, layer="requests")
    assert (first["status"], last["status"]) == ("firing", "resolved")
    assert "status 503" in first["annotations"]["description"]
    assert first["annotations"]["command"].startswith(f"meshkit traffic {SHOP}/both --requests")
    budgets = json.loads(world.probe("results", "--slo=99.9", "-o", "json", check=False).stdout)["slo"]
    (real,) = [each for each in budgets if (each["service"], each["probe"]) == (f"{SHOP}/both", "real requests")]
    assert (real["from"], real["counted"], real["is_met"]) == (FIRST, 100, False)


def test_destroy_deletes_roles_in_other_namespaces(world):
    world.lab.meshkit("destroy", "--yes")
    assert "mesh-probe" not in world.lab.kubectl(FIRST, "get", "roles,rolebindings", "-A", "-o", "name")
