"""Test the deadlines of polls on a virtual clock, and how a proxy chooses datacenters, pods and callers."""

from types import SimpleNamespace

import pytest

from meshkit.base.model.exposure import ProxySettings
from meshkit.base.pod.log import RequestError
from meshkit.mesh.federation.install.gateway_handover import DRAIN_S, EXPOSED_DRAIN_S
from meshkit.services.expose.pod import peer_routing
from meshkit.services.expose.pod.envoy_clusters import RENEWAL_S
from meshkit.services.expose.pod.envoy_routes import create_destination_routes
from meshkit.services.expose.pod.peer_routing import Destination, choose
from meshkit.services.expose.pod.proxy_names import DRAINED, NO_PODS, READY, UNREACHABLE
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.proxy_config import get_limits

NEAR_S = 0.02
SILENT_S = 1000
USUAL_DEADLINE = pytest.approx(peer_routing.TIMEOUT_S + 3 * NEAR_S)


class Link:
    """A connection to a peer, and the clock."""

    now = 1.0
    rtt_s = NEAR_S

    def request(self, _path, *, timeout_s, **_):
        self.now += min(self.rtt_s, timeout_s + 1e-9)
        if self.rtt_s > timeout_s:
            raise RequestError("timed out") from TimeoutError()
        return SimpleNamespace(status=304, headers={})

    def close(self):
        pass

    def run_in_parallel(self, thread):
        began = self.now
        thread.run()
        self.now = began


@pytest.fixture
def poll(monkeypatch):
    """Return a function that polls with a round trip, and returns the last problem and duration."""
    link = Link()
    monkeypatch.setattr(peer_routing, "time", SimpleNamespace(monotonic=lambda: link.now))
    monkeypatch.setattr(peer_routing, "_create_connection", lambda: link)
    monkeypatch.setattr(peer_routing.PatientPoll, "start", lambda thread: link.run_in_parallel(thread))  # noqa: PLW0108 - a method
    watcher = peer_routing.PeerWatcher("peer")

    def run(rtt_s, times=1):
        link.rtt_s = rtt_s
        for _ in range(times):
            began = link.now
            report = watcher.poll()
        return report.problem, link.now - began

    run(NEAR_S, 40)
    return run


@pytest.mark.parametrize(("rtt_s", "times"), [(0.6, 3), (1.2, 15)])
def test_deadline_allows_new_connection_on_slower_link(poll, rtt_s, times):
    poll(rtt_s, times)
    assert poll(3 * rtt_s)[0] == ""
    poll(NEAR_S)
    assert poll(SILENT_S) == (peer_routing.UNREACHABLE, USUAL_DEADLINE)


@pytest.mark.parametrize(("rtt_s", "times"), [(0.9, 2), (SILENT_S, 100)])
def test_late_responses_and_outages_keep_deadline(poll, rtt_s, times):
    poll(rtt_s, times)
    assert poll(SILENT_S) == (peer_routing.UNREACHABLE, USUAL_DEADLINE)


TIMES = {"here": 0.5, "near": 0.050, "similar": 0.055, "far": 0.2}
EXPORT = {"key": "a.80", "name": "a", "service": "a", "port_name": "web", "protocol": "http", "host": "", "jwt": None}


@pytest.mark.parametrize(
    ("states", "weights", "before", "chosen"),
    [
        ({}, {}, (), {"here": 1}),
        ({"here": NO_PODS}, {}, ("far",), {"near": 1}),
        ({"here": NO_PODS}, {}, ("similar",), {"similar": 1}),
        ({"near": DRAINED}, {"here": 0, "near": 5, "similar": 3, "far": 2}, (), {"similar": 3, "far": 2}),
        ({"far": UNREACHABLE}, {"far": 1}, (), {"here": 1}),
        ({"here": NO_PODS, "near": DRAINED, "similar": NO_PODS, "far": UNREACHABLE}, {}, (), {"far": 1}),
        (dict.fromkeys(TIMES, DRAINED), {}, (), {}),
    ],
)
def test_choose(states, weights, before, chosen):
    destinations = {name: Destination(states.get(name, READY), rtt_s) for name, rtt_s in TIMES.items()}
    assert choose(destinations, weights, "here", before) == chosen


def test_endpoints_are_ready_pods_of_the_port():
    pods = [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "conditions": {"ready": False, "serving": True}}]
    ports = [{"name": "admin", "port": 1}, {"name": "web", "port": 8080}]
    found = {"metadata": {"labels": {"kubernetes.io/service-name": "a"}}, "addressType": "IPv4", "ports": ports}
    view = View(slices=[found | {"endpoints": pods}, found | {"endpoints": None, "ports": None}])
    assert view.find_endpoints(EXPORT) == [("10.0.0.1", 8080)]
    assert len(view.find_endpoints(EXPORT, "serving")) == 2
    assert view.find_endpoints(EXPORT | {"service": "b"}) == []


def test_member_has_only_its_own_pod_and_prefers_the_new_one():
    pods = [
        {"addresses": ["10.0.0.1"], "hostname": "db-0"},
        {"addresses": ["10.0.0.2"], "hostname": "db-1", "conditions": {"ready": True, "terminating": True}},
        {"addresses": ["10.0.0.3"], "hostname": "db-1"},
        {"addresses": ["10.0.0.4"], "hostname": "db-2", "conditions": {"ready": False}},
    ]
    labels = {"kubernetes.io/service-name": "db"}
    view = View(slices=[{"metadata": {"labels": labels}, "addressType": "IPv4", "ports": None, "endpoints": pods}])

    def find(hostname):
        return view.find_endpoints(EXPORT | {"port": 5432, "member": {"service": "db", "hostname": hostname}})

    assert [find(f"db-{number}") for number in range(4)] == [[("10.0.0.1", 5432)], [("10.0.0.3", 5432)], [], []]


def test_route_admits_only_its_own_callers_with_an_intention():
    exports = [
        EXPORT | {"callers": {"one": "aks", "denied": "aks", "unlisted": "aks"}},
        EXPORT | {"key": "b.80", "callers": {"two": "aks"}},
    ]
    intentions = [("one", "allow"), ("two", "allow"), ("denied", "deny")]
    view = View({"datacenter": "eks", "exports": exports}, trust_domain="x", intentions=intentions)
    route = create_destination_routes(view)["virtual_hosts"][0]["routes"][2]
    principal, permit = route["typed_per_filter_config"]["rbac"]["rbac"]["rules"]["policies"]["callers"]["principals"]
    assert principal["authenticated"]["principal_name"] == {"exact": "spiffe://x/ns/default/dc/aks/svc/one"}
    assert permit["filter_state"]["string_match"] == {"exact": f"spiffe://x/ns/default/dc/aks/svc/one {EXPORT['key']}"}


def test_pods_have_the_default_limits_also_with_a_configuration_of_011abee6():
    assert View().limits == get_limits(ProxySettings("aks", "shop"))


def test_old_gateway_outlasts_connections():
    assert EXPOSED_DRAIN_S >= RENEWAL_S + DRAIN_S
