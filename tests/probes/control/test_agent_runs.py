"""Test probe runs with the real agent program."""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import ForbiddenError, LostConnectionError
from meshkit.base.events import Note
from meshkit.mesh.federation import temporary_intentions
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.mesh.federation.probe_targets.mesh_runs import MeshPlan
from meshkit.probes.control import agent_runs
from meshkit.probes.control.agent_runs import RunLength
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import LOCAL, SERVICE, ProbeSpec
from meshkit.probes.sample import Series
from probes import responders

END = json.dumps({"end": {"started": 1, "skipped": 0, "latest_s": 0}}).encode()


def probe(source: str, port: int, *, timeout_s: float = 2.0, expect: tuple[str, ...] = ()) -> Probe:
    series = Series(source, "there", "service", "tcp")
    return Probe(f"p/{source}", series, TcpTarget("127.0.0.1", port), 0.05, timeout_s, expect)


def run_in_mesh(context, resolved, length, **options):
    return mesh_runs.prepare_run(context, resolved).run(length, **options)


def plan(port: int, *sources: str, expect: tuple[str, ...] = ()) -> MeshPlan:
    return MeshPlan({source: (probe(source, port, expect=expect),) for source in sources})


def test_results_arrive_during_the_run(mesh: FakeFederation) -> None:
    seen: list[Summary] = []
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        outcome = run_in_mesh(
            mesh.context(), plan(port, "aks", "eks", LOCAL), RunLength(count=3), on_windows=seen.extend
        )
    assert {series.source: summary.sent for series, summary in outcome.summaries.items()} == {
        "aks": 3,
        "eks": 3,
        LOCAL: 3,
    }
    assert outcome.missing == {}
    assert sorted(map(id, seen)) == sorted(map(id, outcome.windows))


def test_results_are_compared_with_expectations(mesh: FakeFederation) -> None:
    refused = plan(responders.closed_port(), "aks", expect=("reachable", "refused"))
    outcome = run_in_mesh(mesh.context(), refused, RunLength(count=2))
    assert [(verdict.condition, verdict.is_met) for verdict in outcome.verdicts] == [
        ("reachable", False),
        ("refused", True),
    ]
    assert not outcome.succeeded


def test_unreachable_cluster_is_missing(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        outcome = run_in_mesh(mesh.context(), plan(port, "aks", "eks"), RunLength(count=1))
    assert outcome.missing == {"eks": "can't connect to the API server"}
    assert [series.source for series in outcome.summaries] == ["aks"]
    assert not outcome.succeeded


def _nothing() -> Iterator[bytes]:
    yield from ()


def _garbage() -> Iterator[bytes]:
    yield b"Killed"


def _error() -> Iterator[bytes]:
    yield b'{"error": "the request has no list of probes"}'


def _not_windows() -> Iterator[bytes]:
    yield b'{"windows": [{"series": 1}]}'


@pytest.mark.parametrize(
    ("answers", "reason"),
    [
        pytest.param(_nothing, "the probe agent ended before the run was complete", id="missing last line"),
        pytest.param(_garbage, "can't parse the output of the probe agent", id="garbage"),
        pytest.param(_not_windows, "can't parse the output of the probe agent", id="invalid summary"),
        pytest.param(_error, "the request has no list of probes", id="error of the agent"),
    ],
)
def test_agent_error_is_reported(mesh: FakeFederation, answers: object, reason: str) -> None:
    mesh.clusters["aks"].agents.answers = answers  # type: ignore[assignment]
    outcome = run_in_mesh(mesh.context(), plan(1, "aks"), RunLength(count=1))
    assert outcome.missing == {"aks": reason}


def cut_after(mesh, *parts):
    """Let each start of the agent report a number of probes in one second. All starts but the last are cut."""
    left = list(parts)

    def answer():
        if sent := left.pop(0):
            window = Summary(probe("aks", 1).series, 100.0, 1.0, reasons=Counter(refused=sent))
            yield json.dumps({"windows": [window.as_json()]}).encode()
        if left:
            raise LostConnectionError("lost the connection to the pod")
        yield END

    mesh.clusters["aks"].agents.answers = answer


@pytest.mark.parametrize(
    ("length", "key", "requested"),
    [(RunLength(count=10), "count", [10, 7, 7, 3]), (RunLength(for_s=9), "for_s", [9, 8, 8, 7])],
)
def test_run_continues_after_lost_connection_and_reports_gap(mesh, length, key, requested):
    cut_after(mesh, 3, 0, 4, 3)
    outcome = run_in_mesh(mesh.context(), plan(1, "aks"), length)
    assert [each[key] for each in mesh.clusters["aks"].agents.requests] == requested
    assert ([each.sent for each in outcome.summaries.values()], outcome.missing) == ([10], {})
    assert mesh.events.count(Note(agent_runs.RESUMED, "aks")) == 2


def test_source_is_missing_if_no_connection_lasts(mesh):
    cut_after(mesh, *[0] * 20)
    outcome = run_in_mesh(mesh.context(), plan(1, "aks"), RunLength(count=1))
    assert outcome.missing == {"aks": "lost the connection to the pod"}


def test_forbidden_exec_is_reported(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].faults.forbid("create", "pods/exec")
    outcome = run_in_mesh(mesh.context(), plan(1, "aks"), RunLength(count=1))
    assert "cannot create resource pods/exec" in outcome.missing["aks"]


def test_local_program_error_is_reported(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/usr/bin/false")
    outcome = run_in_mesh(mesh.context(), plan(1, LOCAL), RunLength(count=1))
    assert outcome.missing == {LOCAL: "the probe agent ended before the run was complete"}


@pytest.mark.parametrize("source", ["aks", LOCAL])
def test_run_ends_at_deadline(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, source: str) -> None:
    monkeypatch.setattr(agent_runs, "GRACE_S", -6.0)  # of the 7 s that it takes at most
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        outcome = run_in_mesh(mesh.context(), plan(port, source), RunLength(count=100))
    assert source in outcome.missing


def test_unexpected_error_is_raised(mesh: FakeFederation) -> None:
    def broken() -> Iterator[bytes]:
        raise KeyError("CertPEM")
        yield b""

    mesh.clusters["aks"].agents.answers = broken
    with pytest.raises(KeyError):
        run_in_mesh(mesh.context(), plan(1, "aks"), RunLength(count=1))


def test_unexpected_error_stops_other_sources(mesh: FakeFederation) -> None:
    def broken() -> Iterator[bytes]:
        raise KeyError("CertPEM")
        yield b""

    mesh.clusters["eks"].agents.answers = broken
    with responders.tcp(lambda connection: connection.recv(1)) as port, pytest.raises(KeyError):
        run_in_mesh(mesh.context(), plan(port, "aks", "eks"), RunLength())


def test_ctrl_c_stops_all_sources_within_a_second(mesh: FakeFederation) -> None:
    """Ctrl-C also works while the main thread waits for results."""
    sent: list[float] = []

    def ctrl_c(_: object) -> None:
        if not sent:
            sent.append(time.monotonic())
            os.kill(os.getpid(), signal.SIGINT)

    with responders.tcp(lambda connection: connection.recv(1)) as port, pytest.raises(KeyboardInterrupt):
        run_in_mesh(mesh.context(), plan(port, "aks", "eks", LOCAL), RunLength(window_s=0.1), on_windows=ctrl_c)
    assert time.monotonic() - sent[0] < 1.0


def test_interrupt_removes_temporary_intentions(mesh: FakeFederation) -> None:
    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", layers=("mesh",)),))

    def interrupt(_: object) -> None:
        raise KeyboardInterrupt

    with responders.tcp(lambda connection: connection.recv(1)) as port:
        both = MeshPlan(plan(port, "aks", "eks").probes, pairs=resolved.pairs)
        with pytest.raises(KeyboardInterrupt):
            run_in_mesh(context, both, RunLength(for_s=600.0, window_s=0.1), on_windows=interrupt)
    consul = context.consul("aks")
    assert temporary_intentions.read_user_entries(consul) == tuple(consul.config_entries("service-intentions"))


def test_temporary_intentions_last_as_long_as_the_run(mesh: FakeFederation) -> None:
    context = mesh.context()
    during: list[int] = []
    before = len(context.consul("aks").config_entries("service-intentions"))

    def watching() -> Iterator[bytes]:
        during.append(len(context.consul("aks").config_entries("service-intentions")))
        yield END

    for cluster in mesh.clusters.values():
        cluster.agents.answers = watching
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", layers=("mesh",)),))
    assert run_in_mesh(context, resolved, RunLength(count=1)).missing == {}
    assert during == [before + 2, before + 2]
    assert len(context.consul("aks").config_entries("service-intentions")) == before


def test_remaining_intentions_are_noted(mesh: FakeFederation) -> None:
    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", layers=("mesh",)),))

    def going_away() -> Iterator[bytes]:
        mesh.clusters["aks"].faults.unreachable = True
        yield END

    mesh.clusters["aks"].agents.answers = mesh.clusters["eks"].agents.answers = going_away
    outcome = run_in_mesh(context, resolved, RunLength(count=1))
    assert outcome.missing.keys() <= {"aks"}
    note = outcome.notes[-1]
    assert note.startswith("can't delete the intentions of this run: aks: can't connect to the API server")
    assert "UTC deletes these intentions. " in note
    assert "To delete an intention now, run: meshkit intentions delete mesh-probe-aks mesh-probe-eks" in note

    mesh.clusters["aks"].faults.unreachable = False
    consul = context.consul("aks")
    assert len(consul.config_entries("service-intentions")) == 3
    mesh.clock.advance(3600.0)
    mesh.clusters["aks"].agents.answers = mesh.clusters["eks"].agents.answers = lambda: iter([END])
    run_in_mesh(context, resolved, RunLength(count=1))
    assert len(consul.config_entries("service-intentions")) == 1


def test_interrupt_reports_remaining_intentions(mesh: FakeFederation) -> None:
    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", layers=("mesh",)),))

    def interrupt(_: object) -> None:
        mesh.clusters["aks"].faults.unreachable = True
        raise KeyboardInterrupt

    with responders.tcp(lambda connection: connection.recv(1)) as port:
        one = MeshPlan(plan(port, "eks").probes, pairs=resolved.pairs)
        with pytest.raises(KeyboardInterrupt):
            run_in_mesh(context, one, RunLength(for_s=600.0, window_s=0.1), on_windows=interrupt)
    (note,) = [event for event in mesh.events if isinstance(event, Note)]
    assert note.text.startswith("can't delete the intentions of this run")


def test_run_continues_without_temporary_intentions(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    def forbidden(self: FakeConsul, entry: object, **options: object) -> bool:
        del self, entry, options
        raise ForbiddenError("consul: Permission denied", scope="aks")

    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", layers=("mesh",)),))
    monkeypatch.setattr(FakeConsul, "write_config_entry", forbidden)
    mesh.clusters["aks"].agents.answers = mesh.clusters["eks"].agents.answers = lambda: iter([END])
    outcome = run_in_mesh(context, resolved, RunLength(count=1))
    assert outcome.missing == {}
    assert outcome.notes[-1].endswith("so the mesh may deny their requests: aks: consul: Permission denied")


def test_concurrent_runs_share_temporary_intentions(mesh: FakeFederation) -> None:
    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", sources=("aks",), layers=("mesh",)),))
    during: list[int] = []

    def count() -> int:
        return len(context.consul("aks").config_entries("service-intentions"))

    def second() -> Iterator[bytes]:
        mesh.clusters["aks"].agents.answers = lambda: iter([END])
        run_in_mesh(mesh.context(), resolved, RunLength(count=1))
        during.append(count())
        yield END

    mesh.clusters["aks"].agents.answers = second
    before = count()
    run_in_mesh(context, resolved, RunLength(count=1))
    assert during == [before + 1]
    assert count() == before


def test_run_works_without_primary(mesh: FakeFederation) -> None:
    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", layers=("mesh",)),))
    mesh.clusters["aks"].faults.unreachable = True
    for cluster in mesh.clusters.values():
        cluster.agents.answers = lambda: iter([END])
    outcome = run_in_mesh(mesh.context(), resolved, RunLength(count=1))
    assert list(outcome.missing) == ["aks"]


def test_unreachable_primary_is_skipped(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].faults.unreachable = True
    context = mesh.context()
    resolved = mesh_runs.resolve_probes(context, (ProbeSpec("clouds", sources=("eks",), layers=("mesh",)),))
    mesh.clusters["eks"].agents.answers = lambda: iter([END])
    before = mesh.clusters["aks"].faults.calls
    outcome = run_in_mesh(context, resolved, RunLength(count=1))
    assert mesh.clusters["aks"].faults.calls == before
    assert outcome.notes[-1].endswith("so the mesh may deny their requests: aks: can't connect to the API server")


def test_key_is_only_in_the_request(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].agents.answers = lambda: iter([END])
    wanted = ProbeSpec("s", SERVICE, ("aks",), ("eks",), target={"service": "mesh-probe-eks", "as": "frontend"})
    context = mesh.context()
    outcome = run_in_mesh(context, mesh_runs.resolve_probes(context, (wanted,)), RunLength(count=1))
    (request,) = mesh.clusters["aks"].agents.requests
    assert request["identities"]["frontend"]["key"] == "canary-key of frontend"
    assert "canary-key" not in repr(outcome) + repr(mesh.events)
