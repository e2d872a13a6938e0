"""Test that commands name a fault's cause, and advise no repair of a part that works."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from cli import test_trace_exposures
from cli.test_trace_short_forms import write_kubeconfig
from cli.test_verdict import FLOW, KEY, SERVICE, read_verdicts
from fakes import evidence
from fakes.exports import FakeExports
from fakes.restarted_pods import create_restarted
from meshkit.api.traces import tracers
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.mesh.federation import runner
from meshkit.services.expose.pod.proxy_names import UNRESOLVED

shop = test_trace_exposures.shop
DIFFERS = "application_pod_differs"
DNS = "cluster_dns_not_ready"
STALE = {
    "address": "10.0.0.9",
    "name": "backend-2",
    "status": "status 401",
    "is_rejecting": True,
    "requests": 31,
    "unusual": 30,
    "age_s": 0.5,
}


def read_problems(shop, code):
    problems = json.loads(shop.run("status -o json", code).out)["problems"]
    return [each for each in problems if each["code"] != "exposure_not_isolated"]


@pytest.mark.parametrize(("is_rejecting", "exit_code", "verdict"), [(True, 1, "broken"), (False, 0, "degraded")])
def test_all_views_name_a_differing_pod(shop, world, tmp_path, is_rejecting, exit_code, verdict):  # noqa: PLR0913, PLR0917
    shop.status = {"differing_pods": {KEY: [STALE | {"is_rejecting": is_rejecting}]}}
    shop.pages["/traffic"]["flows"] = [FLOW | {"requests": 93}]

    found, codes = read_verdicts(shop, world, tmp_path)

    assert (found, DIFFERS in codes) == (exit_code, True)
    assert shop.trace(code=exit_code) == (verdict, DIFFERS)
    assert "pod backend-2 answered " in shop.cause["evidence"]
    assert "kubectl --context eks -n shop logs backend-2 " in shop.cause["fix"]
    assert "in eks: pod backend-2 answered " in shop.run("traffic").out


def test_differing_pod_hides_no_other_failures(shop):
    outcomes = {"requests": 300, "failed": 100, "unanswered": 0}
    shop.status = {"differing_pods": {KEY: [STALE]}, "outcomes": {KEY: outcomes}}
    assert {each["code"] for each in read_problems(shop, 1)} == {DIFFERS, "requests_failing"}


@pytest.mark.parametrize(("image", "fix"), [("mailer:1", "narrow the Service's selector"), ("backend:2", "compare")])
def test_other_application_behind_the_selector_is_not_repaired(shop, image, fix):
    shop.eks.patch(SERVICE, {"spec": {"selector": {"app": "backend"}}})
    shop.eks.put(create_restarted("backend-1", "Completed", address="10.0.0.8"))
    other = create_restarted("backend-2", "Completed")
    other["metadata"]["ownerReferences"] = [{"kind": "StatefulSet", "name": "other", "uid": "1"}]
    other["spec"]["containers"][0]["image"] = image
    shop.eks.put(other)
    shop.status = {"differing_pods": {KEY: [STALE]}}

    (problem,) = read_problems(shop, 1)

    assert problem["fix"].startswith(fix)
    assert "StatefulSet other" in problem["text"]
    assert shop.trace(code=1) == ("broken", DIFFERS)
    assert shop.cause["fix"] == problem["fix"]


def put_dns_pod(shop, name, *, is_killed):
    pod = create_restarted(name, address="10.0.0.53")
    pod["metadata"] |= {"namespace": "kube-system", "labels": {"k8s-app": "kube-dns"}}
    (container,) = pod["status"]["containerStatuses"]
    container["lastState"]["terminated"]["finishedAt"] = (shop.aks.clock() - timedelta(minutes=5)).isoformat()
    if is_killed:
        pod["status"]["conditions"] = []
        container |= {"ready": False, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}
    shop.aks.put(pod)


def fail_lookups(shop):
    """Let only the calling proxies report that names don't resolve."""
    answer = shop.aks.proxies
    failures = {"errors": dict.fromkeys(("consul", "dns"), "no such host"), "name_failures": {KEY: UNRESOLVED}}

    def add_failures(namespace, path):
        status, text = answer(namespace, path)
        return status, json.dumps(json.loads(text) | failures) if path == "/status" else text

    shop.aks.proxies = add_failures


@pytest.mark.parametrize(("pods", "words"), [(["coredns-1"], "OOMKilled"), ([], "has no DNS pod")])
def test_dns_comes_first_and_explains_the_rest(shop, pods, words):
    assert read_problems(shop, 0) == []
    for name in pods:
        put_dns_pod(shop, name, is_killed=True)
    fail_lookups(shop)

    first, *others = read_problems(shop, 1)

    assert (first["code"], words in first["text"]) == (DNS, True)
    assert {each["code"]: each["caused_by"] for each in others} == {
        "import_unreachable": DNS,
        "proxies_consul_failed": DNS,
        "proxies_task_failed": DNS,
    }


def test_dns_with_a_working_replica_is_a_warning(shop):
    put_dns_pod(shop, "coredns-1", is_killed=False)
    assert read_problems(shop, 0) == []
    put_dns_pod(shop, "coredns-2", is_killed=True)
    assert [(each["code"], each["severity"]) for each in read_problems(shop, 0)] == [(DNS, "warning")]


def test_fix_admits_the_node_of_a_caller_with_host_network(shop):
    caller = {"kind": "Pod", "metadata": {"name": "agent", "namespace": "web"}, "spec": {"hostNetwork": True}}
    shop.aks.put(caller | {"status": {"phase": "Running", "hostIP": "10.9.0.1"}})
    path = "aks/web/agent eks/shop/api"

    assert shop.trace(path, code=1) == ("broken", "caller_node_denied")

    assert shop.cause["fix"].endswith("--allow-range 10.9.0.1/32")
    shop.run(shop.cause["fix"].partition(": meshkit ")[2])
    assert shop.trace(path) == ("healthy", None)


@pytest.mark.usefixtures("healthy_gateways")
@pytest.mark.parametrize(
    ("options", "fix"), [([], "--service-exports"), (["--service-exports"], '"kind":"ServiceExport"')]
)
def test_trace_names_the_missing_export(world, meshkit, monkeypatch, tmp_path, options, fix):  # noqa: PLR0913, PLR0917
    def trace(name):
        url = f"http://{name}.shop.svc.clusterset.local"
        return json.loads(meshkit("trace", "aks/shop/client", url, "-o", "json").out)["cause"]

    runner.run(world.context())
    FakeExports(world).put_service("eks", "shop", "orders")
    meshkit("federate", *options)
    write_kubeconfig(tmp_path)
    unknown = Finding("dns_name_unknown", "dns", "aks", "the name doesn't exist", "NXDOMAIN", "correct it", "error")
    near = replace(diagnose(evidence.healthy()), verdict="broken", first_broken="dns", cause=unknown, hops=())
    monkeypatch.setattr(tracers.Tracer, "run", lambda _: near)
    assert world.clusters["aks"].get(Ref("Service", "orders", "shop")) is None

    cause = trace("orders")

    assert cause["evidence"].startswith("Service shop/orders in eks has no ServiceExport")
    assert fix in cause["fix"]
    assert trace("absent")["code"] == "dns_name_unknown"
