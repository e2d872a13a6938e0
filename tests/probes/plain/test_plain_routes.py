"""Test the routes between agents, with real agents on loopback and fake clusters."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from meshkit.api import plain_probes
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.pod.pod_server import create_json_page
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import PlainCluster
from meshkit.probes.control import agent_runs
from meshkit.probes.evaluation.probe_summary import merge_summaries
from meshkit.probes.plain import plain_routes
from meshkit.probes.plain.plain_agents import Agent
from meshkit.probes.plain.plain_routes import LoadBalancers
from meshkit.probes.plain.plain_settings import AgentSettings
from meshkit.probes.pod import agent_responder, peer_results
from meshkit.probes.probe_spec import ProbeSpec

JOB = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "run", "namespace": "kube-system", "uid": "1"}}
AGENT = Agent("pod", "127.0.0.1", JOB, {"app": "run"})
AGENTS = {"aks": AGENT, "eks": AGENT}
DATABASE = ("db", "db", "tcp")


@pytest.fixture(autouse=True)
def agent_of_aks(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Answer as the agent of aks, which reaches a database. Send all probes from this machine."""
    rows = [peer_results.conceal_row([*DATABASE, 1.0, 6, 0, 0, 0.0, "", 0.07])]
    page = {"source": "aks", "now": time.time(), "unhealthy": "", "rows": rows}
    with agent_responder.create_responder(
        "127.0.0.1", 0, "aks", {"/recent": lambda _: create_json_page(page)}
    ) as server:
        monkeypatch.setattr(agent_responder, "PORT", server.server_address[1])
        monkeypatch.setattr(agent_runs, "run_in_pod", lambda _kube, _pod, *rest: agent_runs.run_locally(*rest))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield
        server.shutdown()


def test_agent_that_reaches_itself_reports_no_success() -> None:
    session = FakeFederation().context()
    found = plain_routes.check_pods(session, AGENTS, [("aks", "eks"), ("eks", "aks")])
    assert [route.works for route in found.values()] == [False, True]
    assert "the pod ranges may overlap" in plain_routes.describe_routes(session, found)[1]
    plan = plain_routes.create_plan([ProbeSpec("layers", every_s=0.1)], AGENTS, found)
    windows, _ = agent_runs.collect_windows(session, plan, agent_runs.RunLength(2, grace_s=120))
    assert {s.source: each.is_down for s, each in merge_summaries(windows).items()} == {"aks": True, "eks": False}


def test_default_route_stays_with_pods_that_are_unreachable() -> None:
    session = FakeFederation().context()
    found = plain_probes.choose_routes(None, session, AGENTS, [("aks", "eks"), ("eks", "aks")], AgentSettings())
    assert [(route.via, route.works) for route in found.values()] == [("pods", False), ("pods", True)]
    assert "--via public" in plain_routes.describe_routes(session, found)[-1]
    with pytest.raises(MeshkitError, match="can't reach the pod of eks"):
        plain_routes.require_pods(found)


def test_concealed_results_tell_a_broken_path_from_a_broken_target() -> None:
    found = {("eks", "aks"): plain_routes.Route("pods", AGENT.address)}
    plan = plain_routes.create_plan([ProbeSpec("layers", sources=("eks",))], AGENTS, found)
    peers = peer_results.PeerResults("eks", peer_results.find_peers(probe.as_json() for probe in plan.probes["eks"]))
    assert peers.fetch() == {}
    assert [status.state for status in peers.evaluate({DATABASE: False}, "", [DATABASE])] == ["path down"]


def test_internal_load_balancer_keeps_its_source_ranges() -> None:
    session, cluster = FakeFederation().context(), PlainCluster("aks", "aks", "kube-system", "aks")
    LoadBalancers(session, lambda _: (), ["10.0.0.0/8"]).create(cluster, AGENT, "internal")
    balancers = LoadBalancers(session, lambda _: ())
    balancers.create(cluster, AGENT, "internal")
    found = session.kube["aks"].get(Ref("Service", "run-internal", "kube-system"))
    assert found
    assert found["metadata"]["annotations"] == {"service.beta.kubernetes.io/azure-load-balancer-internal": "true"}
    assert found["spec"]["loadBalancerSourceRanges"] == ["10.0.0.0/8"]
    with pytest.raises(UsageError, match="can't create internal load balancers"):
        balancers.create(replace(cluster, platform=""), AGENT, "internal")
