"""Test that the mesh probe understands what real proxies report about failures."""

import time

import pytest
from datapath.mesh import NAMESPACE, Mesh, wait_for
from datapath.web_pods import get, run_pods
from ports import reserve_port

from meshkit.probes.outages.outage_records import AVOIDED_PODS
from meshkit.probes.pod.outages.failing_requests import ProxyReader
from meshkit.services.expose.pod.health_pages import FAILURES_PAGE
from meshkit.services.expose.pod.proxy_names import NO_PODS


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh")) as made:
        for each in made.pods.values():
            each.tell(siblings=[])
        yield made


def read(proxy):
    return ProxyReader(time.monotonic, lambda _: proxy.read(FAILURES_PAGE)).read_next([NAMESPACE])


def call_until(proxy, name, port, condition):
    """Send requests until a proxy reports a failure of this exposure that meets the condition, and return it."""
    found = []

    def is_reported():
        for _ in range(10):
            get(port, "/private")
        found.extend(each for each in read(proxy).failures if each.service == f"{NAMESPACE}/{name}" and condition(each))
        return found

    wait_for(is_reported, f"the failures of {name}")
    return found[0]


def test_any_proxy_reports_the_failures_of_its_siblings_without_paths(mesh):
    with run_pods(1) as (pod,):
        pod.status = 500
        port = mesh.expose("web", "http", eks=pod.port)
        for proxy in mesh.pods.values():
            wait_for(lambda proxy=proxy: get(proxy.ports["AGENT_PORT"], "/ready")[0] == 200, "the start of the proxy")
        idle = mesh.server()
        idle.tell(siblings=[mesh.caller.ports["AGENT_PORT"]])

        found = call_until(idle, "web", port, lambda each: each.is_failing)

    assert found.detail.endswith(f"of {found.failed} recent requests failed: the application returned status 500")
    assert (found.destination, found.is_from_application) == ("eks", True)
    assert "private" not in str(idle.read(FAILURES_PAGE))
    wait_for(lambda: read(idle).is_complete, "the answers of all siblings")
    idle.tell(siblings=[reserve_port()])
    wait_for(lambda: not read(idle).is_complete, "the missing sibling")


def test_requests_to_a_service_without_pods_are_failing(mesh):
    port = mesh.expose("empty", "http", state=NO_PODS, eks=[])

    found = call_until(mesh.caller, "empty", port, lambda each: each.is_failing)

    assert "requests failed within a minute: " in found.detail


def test_avoided_pod_is_reported(mesh):
    with run_pods(3) as pods:
        pods[0].status = 500
        port = mesh.expose("partly", "http", eks=[each.port for each in pods])

        found = call_until(mesh.server(), "partly", port, lambda each: each.probe == AVOIDED_PODS)

    assert found.detail.startswith("the proxies avoid pod ")
