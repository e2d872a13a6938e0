"""Compare the error budget of real requests with a client's own count, through real proxies and a real agent."""

import json
import socket
import time
from collections import Counter
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest
from datapath.mesh import CALLER, NAMESPACE, Mesh, wait_for
from datapath.sockets import WAIT_S
from datapath.web_pods import get, run_pods

from meshkit.api.probe_verdicts import evaluate_objective
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_records import REQUESTS
from meshkit.probes.pod.expected_exposures import IMPORTS_KEY, INDEX, NAMESPACES_KEY
from meshkit.probes.probe_report import ProbeReport
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.health_pages import FAILURES_PAGE
from meshkit.services.expose.pod.proxy_names import NO_PODS
from probes.pod.agents import Agent, probe
from probes.pod.servers import FakeConsul, FakeKubernetes, serving

CLIENT = "127.0.0.2"
MESH_PROBE = "127.0.0.3"
PROGRAM = """
from meshkit.probes.pod.outages import failing_requests
failing_requests.URL = "http://127.0.0.1:{port}/failures"
failing_requests.QUIET_S = failing_requests.TROUBLED_S = 0.5
import meshkit.probes.pod.__main__
"""
"""The agent, with the address of the proxy and shorter pauses."""


@pytest.fixture
def agent(each_mesh, tmp_path, monkeypatch):
    """Yield an agent that reads the calling proxy. The test starts it."""
    kubernetes, consul = FakeKubernetes(), FakeConsul()
    for name in ("kubernetes", "consul"):
        (tmp_path / name).mkdir()
    namespace = each_mesh.caller_place.namespace
    imports = [{"namespace": NAMESPACE, "exposure": f"{NAMESPACE}/{name}"} for name in ("web", "db")]
    data = {NAMESPACES_KEY: json.dumps({"namespaces": [namespace]}), IMPORTS_KEY: json.dumps(imports)}
    kubernetes.set(INDEX, {"metadata": {"labels": {"meshkit.dev/proxy": "true"}}, "data": data})
    port = each_mesh.caller.ports["AGENT_PORT"]
    kubernetes.schedule([probe("up", port, interval_s=1)])
    each_mesh.caller.tell(siblings=[port])
    monkeypatch.setenv("POD_IP", MESH_PROBE)
    with serving(kubernetes, tmp_path / "kubernetes"), serving(consul, tmp_path / "consul", "server.aks.consul"):
        made = Agent(tmp_path, kubernetes, consul)
        made.program = ["-c", PROGRAM.format(port=port)]
        yield made


def read_windows(agent):
    windows = map(Summary.from_json, agent.ask("/results?requests=true")["windows"])
    return tuple(each for each in windows if each.series.probe == REQUESTS)


def wait_until_measured(agent, mesh):
    """Wait until the agent has read the proxy for three more seconds, in which all lines of Envoy have arrived."""
    wait_for(lambda: get(mesh.caller.ports["AGENT_PORT"], "/ready")[0] == 200, "the start of the proxy")
    wait_for(lambda: agent.ask("/health")["last_flush"], "the stored results")

    def count_seconds():
        return sum(each.reasons.get("measured_s", 0) for each in read_windows(agent))

    before = count_seconds()
    wait_for(lambda: count_seconds() >= before + 3, "further readings")


def evaluate(agent, began):
    now = time.time()
    report = ProbeReport("mesh", began, now, (), period_s=now - began, request_windows=read_windows(agent))
    return evaluate_objective(report, 99.9)


def call(pod, port, statuses):
    """Return the statuses that a client gets while the application returns these."""
    received = Counter()
    for pod.status in statuses:
        received[get(port, client=CLIENT)[0]] += 1
    return received


def send_http_probe(port):
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", "/", headers={"User-Agent": "meshkit-probe"})
        return connection.getresponse().status


def connect(port, client):
    """Return whether a TCP connection gets an answer."""
    with suppress(ConnectionError), socket.create_connection(("127.0.0.1", port), WAIT_S, (client, 0)) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return bool(b"".join(iter(lambda: connection.recv(4096), b"")))
    return False


def test_budget_has_the_count_of_the_client_across_a_restart_of_the_agent(each_mesh, agent):
    with run_pods(1) as (pod,):
        port = each_mesh.expose("web", "http", eks=pod.port)
        began = time.time()
        with agent.running():
            wait_until_measured(agent, each_mesh)
            received = call(pod, port, [200] * 30 + [404] * 3 + [500] * 4)
            assert send_http_probe(port) == 500
            wait_until_measured(agent, each_mesh)
            assert agent.end() == 0
        stopped = time.time()
        with agent.running():
            pause_s = time.time() - stopped
            wait_until_measured(agent, each_mesh)
            received += call(pod, port, [200] * 20 + [503] * 3)
            wait_until_measured(agent, each_mesh)
            report = evaluate(agent, began)
            assert REQUESTS not in str([agent.get(page) for page in ("/results", "/recent", "/metrics")])

    (budget,) = report.budgets
    assert (budget.series.source, budget.series.service) == ("aks", f"{NAMESPACE}/web")
    assert (budget.counted, budget.failed) == (received.total(), received[500] + received[503]) == (60, 7)
    measured = [(each.begin, each.reasons.get("measured_s", 0)) for each in report.request_windows]
    assert sum(seconds for _, seconds in measured) >= 12
    # At each quarter of an hour, the agent merges its windows into one that begins before the test.
    certain_s = sum(seconds for begin, seconds in measured if begin >= began)
    assert pause_s <= budget.unmeasured_s <= report.period_s - certain_s + 0.001
    assert not report.succeeded


def test_budget_has_the_connections_of_the_client_but_not_of_the_mesh_probe(each_mesh, agent):
    with run_pods(1) as (pod,), agent.running():
        port = each_mesh.expose("db", "tcp", eks=pod.port)
        began = time.time()
        wait_until_measured(agent, each_mesh)
        answered = [connect(port, CLIENT) for _ in range(6)]
        assert connect(port, MESH_PROBE)
        each_mesh.targets["db"] = {"eks": []}
        each_mesh.apply()
        each_mesh.wait_for_states("db", eks=NO_PODS)
        answered += [connect(port, CLIENT) for _ in range(2)]
        assert not connect(port, MESH_PROBE)
        wait_until_measured(agent, each_mesh)
        (budget,) = evaluate(agent, began).budgets

    assert (budget.counted, budget.failed) == (len(answered), answered.count(False)) == (8, 2)


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_denied_caller_uses_no_budget(tmp_path, protocol):
    with Mesh(tmp_path) as mesh, run_pods(1) as (pod,):
        mesh.caller.tell(siblings=[])
        port = mesh.expose("web", protocol, eks=pod.port)
        assert get(port, client=CLIENT)[0] == 200
        mesh.intentions.insert(0, (get_identity(CALLER), "deny"))
        mesh.apply()
        mesh.wait_for_states("web", eks="denied")
        for _ in range(3):
            connect(port, CLIENT) if protocol == "tcp" else get(port, client=CLIENT)

        def count_recorded_failures():
            return sum(each.get("outcome") == "failed" for each in mesh.caller.read("/requests")["requests"])

        wait_for(lambda: count_recorded_failures() == 3, "the entries of the denied requests")
        (totals,) = mesh.caller.read(FAILURES_PAGE)["totals"]

    assert totals["exposures"] == {f"{NAMESPACE}/web": [1, 0]}
