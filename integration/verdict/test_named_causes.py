"""Cause faults whose symptoms point to healthy parts. The commands must name the cause, and advise only its repair."""

import json

import pytest
from expose.apps import CALLING, NGINX, SERVING, build_image, create_pod
from federation.mesh import NAMESPACE, Mesh, wait_for
from verdict.shop import PORTS, Shop, create_service

from meshkit.clusters.concurrent_calls import call_each

pytestmark = pytest.mark.lab
DIFFERS = "application_pod_differs"
DNS = "cluster_dns_not_ready"
LINK_CODES = ("remote_server_unhealthy", "wan_member_not_alive", "remote_service_missing")


def create_server(name, status):
    pages = f"location / {{ return 200; }} location /missing {{ return 404; }} location /orders {{ return {status}; }}"
    probe = {"tcpSocket": {"port": PORTS["working"]}, "periodSeconds": 1, "timeoutSeconds": 10}
    pod = create_pod(name, f"{NGINX % pages}; sleep 9999", readinessProbe=probe)
    pod["metadata"]["labels"] = {"app": "servers"}
    return pod


@pytest.fixture(scope="module")
def shop(federated):
    made = Shop(federated.lab, *federated.names)
    servers = create_server("first", 200), create_server("second", 200), create_server("stale", 401)
    parts = [
        (made.near, CALLING, create_pod("client", "sleep 9999")),
        (made.far, SERVING, create_service("web"), *servers),
    ]
    federated.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in federated.names))
    try:
        call_each(lambda part: made.apply(*part), parts)
        made.expose("web", only_far=True)
        yield made
    finally:
        made.remove()


def trace(shop, *options):
    ends = f"{shop.near}/{CALLING}", f"{shop.far}/{SERVING}/web"
    return json.loads(shop.lab.meshkit("trace", *ends, *options, "-o", "json", check=False).stdout)


def wait_for_problems(shop, condition):
    """Return the problems of ``meshkit status``, as soon as one of them meets a condition."""
    problems = []

    def is_met():
        problems[:] = Mesh(shop.lab).status()["problems"]
        return any(map(condition, problems))

    wait_for(is_met, "the problem")
    return problems


def call(shop, path, number):
    """Return the statuses that curl gets."""
    return shop.run(f"curl -s -m 5 --rate 20/s -o /dev/null -w '%{{http_code}} ' 'web/{path}/[1-{number}]'").split()


def test_worker_with_the_services_labels_is_not_repaired(shop):
    labels = {"app": "servers", "role": "worker"}
    template = {"metadata": {"labels": labels}, "spec": create_pod("worker", "sleep 9999")["spec"]}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    shop.apply(
        shop.far, SERVING, {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "worker"}, "spec": spec}
    )
    try:
        shop.kubectl(shop.far, SERVING, "rollout", "status", "deployment/worker")
        cause = trace(shop)["cause"]
    finally:
        shop.kubectl(shop.far, SERVING, "delete", "deployment/worker", "--cascade=foreground")
    assert cause["evidence"].endswith("is too wide, because it also matches Deployment worker"), cause
    assert cause["fix"].startswith("narrow the Service's selector")


def test_commands_name_the_pod_that_rejects_requests_but_no_mistake(shop):
    assert set(call(shop, "missing", 100)) == {"404"}
    assert trace(shop, "--path", "/missing")["cause"] is None
    assert (
        "pod stale answered the trace's request twice with status 401"
        in trace(shop, "--path", "/orders")["cause"]["evidence"]
    )

    rejected = call(shop, "orders", 200).count("401")

    (problem,) = (
        each for each in wait_for_problems(shop, lambda each: each["code"] == DIFFERS) if each["code"] == DIFFERS
    )
    assert (problem["severity"], "pod stale answered" in problem["text"]) == ("error", True), problem
    assert "pod stale answered" in shop.lab.meshkit("traffic", "web", "--for", "1s").stdout
    found = trace(shop)
    assert (found["verdict"], found["cause"]["code"]) == ("broken", DIFFERS), found
    listed = json.loads(shop.lab.meshkit("traffic", "web", "--requests", "-o", "json").stdout)
    assert [(each["pod"], each["status"]) for each in listed["requests"]] == [("stale", 401)] * rejected

    shop.kubectl(shop.far, SERVING, "delete", "pod", "stale")
    Mesh(shop.lab).wait_until_healthy()


def test_killed_dns_servers_explain_all_other_problems(shop):
    deployment = shop.read(shop.near, "kube-system", "deployment/coredns")["spec"]
    resources = deployment["template"]["spec"]["containers"][0]["resources"]

    def set_memory(limit, request):
        shop.kubectl(
            shop.near,
            "kube-system",
            "set",
            "resources",
            "deployment/coredns",
            f"--limits=memory={limit}",
            f"--requests=memory={request}",
        )

    shop.patch(
        shop.near,
        "kube-system",
        "deployment/coredns",
        {"spec": {"strategy": {"type": "Recreate", "rollingUpdate": None}}},
    )
    set_memory("7Mi", "7Mi")
    try:
        wait_for_problems(shop, lambda each: each["code"] == "import_unreachable")
        first, *others = wait_for_problems(shop, lambda each: each["code"] == DNS and "OOMKilled" in each["text"])
    finally:
        set_memory(resources["limits"]["memory"], resources["requests"]["memory"])
        shop.kubectl(shop.near, "kube-system", "rollout", "status", "deployment/coredns")
        shop.patch(shop.near, "kube-system", "deployment/coredns", {"spec": {"strategy": deployment["strategy"]}})
    assert (first["code"], "give container coredns more memory" in first["fix"]) == (DNS, True), first
    assert {each["caused_by"] for each in others if each["subject"] == f"{SERVING}/web"} == {DNS}, others
    Mesh(shop.lab).wait_until_healthy()


def test_restart_of_the_only_server_needs_no_repair_of_the_network(shop):
    mesh = Mesh(shop.lab)
    problems = []

    def has_healed():
        status = mesh.status()
        problems.extend(status["problems"])
        return status["healthy"]

    shop.lab.delete_pods(shop.near, NAMESPACE, "consul-server-0")
    wait_for(has_healed, "a healthy status")

    for each in (each for each in problems if each["code"] in LINK_CODES and not each["caused_by"]):
        assert f"consul-server-0 in {shop.near} has just started" in each["text"], each
        assert each["fix"].startswith("wait"), each
    mesh.wait_for_checks(lambda result: result["verdict"] in ("pass", "warn"))
