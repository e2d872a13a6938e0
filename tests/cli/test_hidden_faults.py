"""Test that all views report the faults that proxies keep from callers."""

import json
import re
from dataclasses import replace
from datetime import timedelta

import pytest

from cli import test_trace_exposures
from cli.test_verdict import FLOW, KEY, SERVICE, read_page, read_verdicts
from fakes.exports import HTTP, FakeExports
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.exposed.collect import namespace_proxies
from meshkit.mesh.federation import runner
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.proxy_names import MEMORY, REFUSED

shop = test_trace_exposures.shop


@pytest.fixture
def require_warning(shop, world, tmp_path):
    """Return a function that expects a warning in all views, and returns it."""

    def require(code):
        exit_code, codes = read_verdicts(shop, world, tmp_path)
        assert (exit_code, code in codes) == (0, True), codes
        assert shop.trace() == ("degraded", code)
        problem = next(each for each in list_exposures(shop)["api"]["problems"] if each["code"] == code)
        assert problem["text"] in shop.run("expose list").out
        return problem

    return require


def list_exposures(shop):
    return {each["name"]: each for each in json.loads(shop.run("expose list -o json").out)}


def add_unready_proxy(monkeypatch, status, age_s=60, others=()):
    """Add the pod ``bad``, with the statuses of ``others`` of its containers. Without a status, its Envoy is silent."""
    read_objects = namespace_proxies._read_objects
    read_status = namespace_proxies._read_status

    def add_pod(*arguments):
        side = read_objects(*arguments)
        state = {"running": {"startedAt": (side.now - timedelta(seconds=age_s)).isoformat()}}
        containers = [{"name": "proxy", "state": state}, *others]
        manifest = side.pods[0].manifest | {"status": {"containerStatuses": containers}}
        pod = replace(side.pods[0], name="bad", ready=False, manifest=manifest)
        return replace(side, pods=[*side.pods, pod]) if side.place.namespace == "web" else side

    def answer(context, place, pod):
        if pod != "bad":
            return read_status(context, place, pod)
        if status is None:
            raise proxy_status.SilentEnvoyError("Envoy doesn't respond")
        return read_status(context, place, proxy_status.list_pods(context, place)[0]) | status

    monkeypatch.setattr(namespace_proxies, "_read_objects", add_pod)
    monkeypatch.setattr(namespace_proxies, "_read_status", answer)


def test_avoided_pod_is_named_with_its_failures(shop, require_warning):
    outcomes = {"requests": 9, "failed": 8, "unanswered": 0}
    shop.status = {"avoided_pods": {KEY: [{"address": "10.0.0.9", "outcomes": outcomes}]}}
    assert "avoid endpoint 10.0.0.9" in shop.run("status").out

    shop.eks.patch(SERVICE, {"spec": {"selector": {"app": "backend"}}})
    shop.put_pod("eks", "backend-1", "10.0.0.8")
    shop.put_pod("eks", "backend-2", "10.0.0.9")
    problem = require_warning("application_pod_avoided")
    assert problem["text"].endswith("avoid pod backend-2, because 8 of its 9 requests failed")
    assert "kubectl --context eks -n shop logs backend-2 " in problem["fix"]
    assert shop.cause["evidence"] == problem["text"]


@pytest.mark.parametrize(
    ("status", "code", "pattern"),
    [
        ({"withdrawn": "can't reach eks"}, "proxies_not_ready", "can't reach eks.* -n web delete pod bad"),
        ({"withdrawn": "refuses", "reached_limits": [MEMORY]}, "proxies_memory_limit", "1Gi.* memoryLimit=2Gi"),
        (None, "proxies_envoy_silent", "pod bad.* -n web delete pod bad"),
        ({"withdrawn": "silent", "unapplied": ["relay"]}, "proxies_relay_silent", "pod bad.* -n web logs bad -c relay"),
    ],
)
def test_withdrawn_proxy_is_warning_with_its_reason(monkeypatch, require_warning, status, code, pattern):
    add_unready_proxy(monkeypatch, status)
    problem = require_warning(code)
    assert re.search(pattern, f"{problem['text']}; {problem['fix']}")


def test_withdrawn_proxy_is_explained_by_its_killed_relay(shop, monkeypatch):
    killed = {"reason": "OOMKilled", "exitCode": 137, "finishedAt": shop.aks.clock().isoformat()}
    relay = {"name": "relay", "restartCount": 3, "state": {"waiting": {}}, "lastState": {"terminated": killed}}
    add_unready_proxy(monkeypatch, {"withdrawn": "the relay doesn't respond", "unapplied": ["relay"]}, others=[relay])
    assert shop.trace() == ("degraded", "proxies_not_ready")
    assert re.search("container relay .*memory", shop.cause["evidence"])


def test_withdrawn_proxy_is_not_blamed_while_its_sibling_fails_too(shop, monkeypatch):
    add_unready_proxy(monkeypatch, {"withdrawn": "can't reach eks"})
    shop.status = {"outcomes": {KEY: {"requests": 480, "failed": 253, "unanswered": 0}}}
    problems = json.loads(shop.run("status -o json", 1).out)["problems"]
    assert [each["code"] for each in problems] == ["requests_failing", "exposure_not_isolated"]


def test_failing_handshakes_are_warning(shop, require_warning):
    shop.status = {"failing_handshakes": ["eks"]}
    assert "aks/web with those in eks" in require_warning("proxies_handshakes_failing")["text"]


@pytest.mark.parametrize("status", [None, {"unapplied": ["relay"]}], ids=["Envoy", "relay"])
def test_starting_program_is_not_silent(shop, monkeypatch, status):
    add_unready_proxy(monkeypatch, status, age_s=2)
    assert shop.trace() == ("healthy", None)


@pytest.mark.parametrize(
    ("reason", "code"), [(REFUSED, "application_refuses"), ("timed out", "application_unreachable")]
)
def test_cluster_without_connections_is_warning_only_while_another_answers(shop, world, require_warning, reason, code):
    shop.run("expose aks/shop/backend --as api")
    shop.refusals["eks"] = reason
    assert require_warning(code)["text"].endswith(f"({reason}); callers use aks")
    assert list_exposures(shop)["api"]["states"] == {"aks": "ready", "eks": "application unreachable"}
    shop.pages["/traffic"]["flows"] = [FLOW | {"weight": 0}]
    assert [each["state"] for each in read_page(world)["flows"] if each["from"] == "aks"] == ["broken"]
    assert "last healthy datacenter" in shop.run("drain aks", 1).err

    shop.refusals["aks"] = reason
    assert shop.check(1) == ["pass", "fail"]


@pytest.mark.parametrize(("deleted", "exit_code"), [(["aks"], 0), (["aks", "eks"], 0), (["eks"], 1)])
def test_deleted_namespace_affects_only_its_exposure(shop, world, tmp_path, deleted, exit_code):
    for cluster in world.clusters.values():
        cluster.put({"kind": "Namespace", "metadata": {"name": "old"}})
    shop.put_service("eks", "old", "legacy")
    shop.run("expose eks/old/legacy --to aks")
    for name in deleted:
        world.clusters[name].delete(Ref("Namespace", "old"))

    assert read_verdicts(shop, world, tmp_path)[0] == exit_code
    assert shop.trace() == ("healthy", None)
    listed = list_exposures(shop)
    assert listed["api"]["states"] == {"eks": "ready"}
    problems = [each for each in listed["legacy"]["problems"] if each["code"] != "exposure_not_isolated"]
    assert {each["code"] for each in problems} == {"exposure_namespace_deleted"}
    shop.answer("source failed")
    assert shop.trace("aks/old eks/old/legacy", 1) == ("broken", "exposure_namespace_deleted")
    shop.run(f"{problems[-1]['fix'].rpartition(': meshkit ')[2]} --yes")
    assert "was deleted" not in shop.run("status").out


def test_calling_namespace_whose_pods_still_end_is_warning(shop, world):
    aks = world.clusters["aks"]
    aks.terminate("web")
    for pod in (each for each in aks.every("Pod") if each["metadata"]["namespace"] == "web"):
        aks.put(pod | {"metadata": pod["metadata"] | {"deletionTimestamp": "2026-01-01T00:00:00Z"}})

    listed = list_exposures(shop)["api"]

    assert {(each["code"], each["severity"]) for each in listed["problems"]} == {
        ("exposure_namespace_deleted", "warning")
    }


@pytest.mark.usefixtures("healthy_gateways")
def test_trace_names_conflict_of_export(world, meshkit):
    def find_cause():
        return json.loads(meshkit("trace", "aks/shop", "eks/shop/backend", "-o", "json").out)["cause"]

    runner.run(world.context())
    exports = FakeExports(world)
    meshkit("federate", "--service-exports")
    exports.export("eks")
    assert find_cause() is None
    exports.export("aks", ports=[HTTP | {"port": 81}])
    cause = find_cause()
    assert (cause["code"], "in aks gets no calls" in cause["evidence"]) == ("export_conflict", True)


def test_problem_of_shared_proxies_names_the_users_export(world, meshkit):
    runner.run(world.context())
    exports = FakeExports(world)
    meshkit("federate", "--service-exports")
    exports.export("eks")
    exports.states["eks"] = "unreachable"

    problems = json.loads(meshkit("status", "-o", "json").out)["problems"]

    silent = [each for each in problems if each["code"] == "proxies_no_response"]
    assert {each["subject"] for each in silent} == {"shop/backend"}
    assert all("eks/shop/backend" in each["fix"] for each in silent)
