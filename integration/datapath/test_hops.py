"""Test the connections with which a proxy tests each hop, against real Envoys."""

from urllib.error import HTTPError
from urllib.parse import urlencode

import pytest
from datapath.mesh import Mesh
from datapath.sockets import Balancer
from datapath.web_pods import run_pods
from ports import reserve_port

from meshkit.services.expose.pod.hop_tester import POD_SHARE
from meshkit.services.expose.pod.status_page import REFUSED, RESET, SILENT

COUNT = 20
CROSSING = 4


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("hops")) as running, run_pods(1) as (pod,):
        running.expose("web", "http", eks=pod.port)
        running.expose("db", "tcp", eks=pod.port)
        yield running


def run_tests(mesh, name="web", side="calling", **more):
    query = {"key": mesh.get_key(name), "side": side, "datacenter": "eks", "inside": COUNT}
    query |= {"probe": "mesh-probe-aks", "origin": "aks", "across": CROSSING} | more
    return (mesh.caller if side == "calling" else mesh.server()).read(f"/hops?{urlencode(query)}")


def count_answers(group):
    return [len(each["times_s"]) for each in group.values()]


@pytest.mark.parametrize("name", ["web", "db"])
def test_proxies_answer_without_application_or_record(mesh, name):
    link = f"127.0.0.1:{mesh.links['eks'].port}"

    page = run_tests(mesh, name, gateways=link, through="2", back=link)

    assert [count_answers(page[group]) for group in ("proxies", "through", "back")] == [[COUNT], [2], [CROSSING]]
    assert set(mesh.server().read_stats("cluster.app.*upstream_cx_total").values()) == {0}
    assert not mesh.caller.read()["outcomes"]


@pytest.mark.parametrize(("name", "expected"), [("web", [POD_SHARE * COUNT]), ("db", [])])
def test_only_pods_of_http_ports_get_connections(mesh, name, expected):
    assert count_answers(run_tests(mesh, name, "serving")["pods"]) == expected


@pytest.mark.parametrize("fault", [RESET, SILENT])
def test_each_fault_is_counted_at_its_address(mesh, fault):
    with Balancer(mesh.links["eks"].port) as balancer:
        balancer.break_every_other(closes=fault == RESET)
        page = run_tests(mesh, side="serving", gateways=f"127.0.0.1:{balancer.port},127.0.0.1:{reserve_port()}")

    assert [each["faults"] for each in page["gateways"].values()] == [{fault: COUNT // 2}, {REFUSED: COUNT}]


@pytest.mark.parametrize(
    "query",
    [
        {"inside": "101"},
        {"inside": "²"},
        {"key": "none"},
        {"datacenter": "none"},
        {"gateways": "127.0.0.1:0"},
        {"back": "127.0.0.1:1", "across": "17"},
        {"gateways": "127.0.0.1:1", "through": "17"},
        {"probe": "a" * 300},
    ],
)
def test_bad_parameter_is_refused(mesh, query):
    with pytest.raises(HTTPError, match="400") as caught:
        run_tests(mesh, **query)
    caught.value.close()
