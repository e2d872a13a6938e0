"""Test ``meshkit probe`` with a fake prober."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fakes import saved_federations
from fakes.federation import FakeFederation
from meshkit.cli import completion
from meshkit.mesh.federation.probe_targets import mesh_runs, mesh_schedules
from meshkit.mesh.federation.probe_targets.mesh_runs import MeshPlan
from meshkit.probes.control import agent_runs, schedule_release, scheduled_results
from meshkit.probes.evaluation import expect
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.probes.specs import probes_file
from report.probe_reports import create_report

Meshkit = Callable[..., Any]


class Probing:
    """A fake prober that records requested probes and always returns the same report."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, Any]] = []
        self.answer: ProbeReport = create_report(conditions="reachable")
        self.paces: list[agent_runs.RunLength] = []
        self.scheduled: dict[str, tuple[ProbeSpec, ...]] = {}
        self.removed = True
        self.interrupt = False

    def resolve(self, context: Any, wanted: Sequence[ProbeSpec], seen: Any = None) -> MeshPlan:
        del context, seen
        self.asked.append(("run", tuple(wanted)))
        return MeshPlan({})

    def run(self, pace: agent_runs.RunLength, *, on_windows: agent_runs.OnWindows) -> ProbeReport:
        self.paces.append(pace)
        on_windows(self.answer.windows)
        if self.interrupt:
            raise KeyboardInterrupt
        return self.answer

    def installed(self, context: Any) -> dict[str, schedule_release.InstalledSchedule]:
        del context
        return {name: schedule_release.InstalledSchedule(wanted, ()) for name, wanted in self.scheduled.items()}

    def collect(self, context: Any, _title: str, since_s: float) -> ProbeReport:
        del context
        self.asked.append(("results", since_s))
        return self.answer

    def deploy(self, context: Any, spec: ScheduleSpec) -> None:
        del context
        self.asked.append(("schedule", spec))

    def remove(self, context: Any) -> bool:
        del context
        self.asked.append(("delete", None))
        return self.removed


@pytest.fixture
def probing(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> Probing:
    """Return a healthy federation whose probes are recorded."""
    saved_federations.federate(world)
    made = Probing()
    monkeypatch.setattr(mesh_runs, "resolve_probes", made.resolve)
    monkeypatch.setattr(agent_runs.PreparedRun, "run", made.run)
    monkeypatch.setattr(scheduled_results, "collect_results", made.collect)
    monkeypatch.setattr(mesh_schedules, "deploy_schedule", made.deploy)
    monkeypatch.setattr(schedule_release, "read_schedules", made.installed)
    monkeypatch.setattr(mesh_schedules, "remove_schedule", made.remove)
    return made


def test_example_in_help_is_valid(meshkit: Meshkit, tmp_path: Path) -> None:
    lines = meshkit("probe", "schedule", "--help").out.partition("A probes.yaml:\n")[2].partition("\nOptions:")[0]
    file = tmp_path / "probes.yaml"
    file.write_text("\n".join(line[4:] for line in lines.splitlines()))
    assert [entry.name for entry in probes_file.load(file, ("aks", "eks")).entries] == [
        "clouds",
        "backend",
        "database",
        "shop",
    ]


def test_run_sends_probes_and_prints_table(meshkit: Meshkit, probing: Probing) -> None:
    result = meshkit("probe", "run", "aks", "eks", "--count", "3", "--interval", "100ms", "--expect", "p99<1s, loss<5%")
    assert result.code == 0, result.err
    expected = ProbeSpec("layers", "layers", ("aks",), ("eks",), every_s=0.1, expect=("p99<1s", "loss<5%"))
    assert probing.asked == [("run", (expected,))]
    assert probing.paces == [agent_runs.RunLength(count=3)]
    assert result.out.startswith("FROM  TO   SERVICE")
    assert "light in fiber" in result.out


def test_run_accepts_duration_and_rate(meshkit: Meshkit, probing: Probing) -> None:
    result = meshkit("probe", "run", "aks", "db.example:5432", "--for", "60s", "--rate", "50", "-o", "json")
    assert result.code == 0, result.err
    assert probing.asked == [
        (
            "run",
            (ProbeSpec("db.example:5432", "tcp", ("aks",), target={"host": "db.example", "port": 5432}, every_s=0.02),),
        )
    ]
    assert probing.paces == [agent_runs.RunLength(for_s=60.0)]
    assert json.loads(result.out)["federation"] == "mesh"


def test_matrix_writes_report_to_file(meshkit: Meshkit, probing: Probing, tmp_path: Path) -> None:
    file = tmp_path / "report.html"
    result = meshkit("probe", "matrix", "--output", "html", "--write", str(file))
    assert (result.code, result.out) == (0, ""), result.err
    assert result.err.endswith(f"wrote {file}\n")
    assert "<html" in file.read_text()
    (_, intentions), (_, layers) = probing.asked
    assert [(entry.sources, entry.destinations, entry.expect) for entry in intentions] == [
        (("aks",), ("eks",), ("refused",)),
        (("eks",), ("aks",), ("refused",)),
    ]
    assert [entry.kind for entry in layers] == ["layers"]


def test_matrix_checks_intentions_only_between_selected_datacenters(meshkit: Meshkit, probing: Probing) -> None:
    assert meshkit("allow", "mesh-probe-aks", "mesh-probe-eks").code == 0
    assert meshkit("probe", "matrix", "--from", "aks").code == 0
    assert [(entry.sources, entry.expect) for entry in probing.asked[0][1]] == [(("aks",), ("reachable",))]


@pytest.mark.usefixtures("probing")
def test_matrix_shows_all_columns_only_on_request(meshkit: Meshkit) -> None:
    short, long = (meshkit("probe", "matrix", *options).out for options in ((), ("--details",)))
    assert short.split()[:5] == long.split()[:5] == ["FROM", "\\", "TO", "aks", "eks"]
    assert ("JITTER" in short, "JITTER" in long) == (False, True)


def test_dry_run_installs_no_schedule(meshkit: Meshkit, probing: Probing) -> None:
    assert meshkit("probe", "schedule", "--dry-run").out == "would schedule 1 entry in aks, eks\n"
    assert probing.asked == []


def test_matrix_refuses_services(meshkit: Meshkit, probing: Probing) -> None:
    result = meshkit("probe", "matrix", "--to", "db.example:5432")
    assert result.code == 2
    assert "probe matrix supports only datacenters" in result.err
    assert probing.asked == []


def test_watch_prints_lines_until_interrupted(meshkit: Meshkit, probing: Probing) -> None:
    probing.interrupt = True
    result = meshkit("probe", "watch", "aks", "eks")
    assert (result.code, result.err) == (0, "")
    assert len(result.out.splitlines()) == len(probing.answer.windows)
    assert probing.paces == [agent_runs.RunLength()]
    assert probing.asked[0][1][0].every_s == 1.0


def test_watch_reports_why_all_agents_have_ended(meshkit: Meshkit, probing: Probing) -> None:
    probing.answer = replace(probing.answer, missing={"aks": "no probe agent is ready"})
    result = meshkit("probe", "watch", "aks", "eks")
    assert result.code == 3
    assert "no probe agent is ready" in result.out


@pytest.mark.parametrize("command", ["run", "matrix", "results"])
def test_unmet_expectation_exits_with_1(meshkit: Meshkit, probing: Probing, command: str) -> None:
    probing.answer = create_report(conditions="p50<1ms")
    result = meshkit("probe", command)
    assert result.code == 1
    unmet = [line for line in result.out.splitlines() if line.startswith("✘")]
    assert len(unmet) == len(probing.answer.verdicts) * (2 if command == "matrix" else 1)  # it makes two runs
    assert "p50<1ms not met: " in unmet[0]


@pytest.mark.parametrize(("lost", "code"), [(range(2), 1), (range(1), 0)], ids=["nothing came", "some came"])
def test_run_without_expectations_fails_only_if_all_probes_fail(
    meshkit: Meshkit, probing: Probing, lost: range, code: int
) -> None:
    faults = {("aks", "eks", "network"): ("refused", "", lost)}
    probing.answer = replace(create_report(windows=2, faults=faults), verdicts=())
    assert meshkit("probe", "run").code == code


def test_results_are_evaluated_with_new_expectations(meshkit: Meshkit, probing: Probing) -> None:
    result = meshkit("probe", "results", "--since", "7d", "--expect", "loss<0.001%, p50<1us", "-o", "json")
    assert probing.asked == [("results", 7 * 86400.0)]
    assert result.code == 1
    conditions = {entry["condition"] for entry in json.loads(result.out)["expectations"]}
    assert conditions == {"reachable", "loss<0.001%", "p50<1us"}
    assert "p50<1us not met" in result.err


@pytest.mark.parametrize(("options", "code"), [((), 0), (("--expect", "p99<1s"), 1), (("--slo", "99"), 1)])
def test_results_without_samples_meet_no_expectation(meshkit: Meshkit, probing: Probing, options, code) -> None:
    probing.answer = replace(probing.answer, windows=(), verdicts=())
    result = meshkit("probe", "results", *options)
    assert result.code == code
    assert ("found no results in this period" in result.err) == bool(options)


PROBES = """\
probes:
  - {name: clouds, layers: all, every: 10s, expect: "p99<120ms, loss<0.1%"}
  - {name: database, tcp: {host: db.example, port: 5432}, from: [eks], every: 5m}
"""


def test_schedule_prints_plan_on_stderr(meshkit: Meshkit, probing: Probing, tmp_path: Path) -> None:
    file = tmp_path / "probes.yaml"
    file.write_text(PROBES)
    result = meshkit("probe", "schedule", "-f", str(file), "--yes")
    assert result.code == 0, result.err
    assert result.out == "scheduled 2 entries in aks, eks; to see the results, run meshkit probe results\n"
    assert [line.split() for line in result.err.splitlines()[:3]] == [
        ["NAME", "PROBES", "FROM", "TO", "EVERY", "BY", "EXPECT"],
        ["clouds", "layers", "all", "all", "10s", "agent", "p99<120ms,", "loss<0.1%"],
        ["database", "tcp", "db.example:5432", "eks", "-", "5m", "CronJob", "-"],
    ]
    assert "aks: 4 series, 0.4 probes per second; eks: 5 series, 0.403 probes per second" in result.err
    assert probing.asked == [("schedule", probes_file.load(file, ("aks", "eks")))]


def test_default_schedule_probes_all_layers(meshkit: Meshkit, probing: Probing) -> None:
    assert meshkit("probe", "schedule", "--yes").code == 0
    assert probing.asked == [("schedule", ScheduleSpec((ProbeSpec("layers", every_s=20.0),)))]


def test_schedule_list_merges_equal_entries(meshkit: Meshkit, probing: Probing) -> None:
    assert meshkit("probe", "schedule", "list").out == "found no schedule; to create one, run meshkit probe schedule\n"
    database = ProbeSpec("database", "tcp", ("eks",), target={"host": "db.example", "port": 5432}, every_s=300.0)
    probing.scheduled = {"aks": (ProbeSpec("layers"),), "eks": (ProbeSpec("layers"), database)}
    lines = meshkit("probe", "schedule", "list").out.splitlines()
    assert [line.split() for line in lines[1:]] == [
        ["layers", "layers", "all", "all", "10s", "agent", "-", "aks,", "eks"],
        ["database", "tcp", "db.example:5432", "eks", "-", "5m", "CronJob", "-", "eks"],
    ]
    document = json.loads(meshkit("probe", "schedule", "list", "-o", "json").out)
    assert document["eks"][1]["target"] == {"host": "db.example", "port": 5432}
    del probing.scheduled["eks"]
    out = meshkit("probe", "schedule", "list").out
    assert out.endswith("datacenters that are unreachable or have no schedule: eks\n")


def test_schedule_delete(meshkit: Meshkit, probing: Probing) -> None:
    assert meshkit("probe", "schedule", "delete", "--yes").out == "deleted the schedule\n"
    probing.removed = False
    assert meshkit("probe", "schedule", "delete", "-y").out == "found no schedule\n"


def test_quiet_hides_plan(meshkit: Meshkit, probing: Probing) -> None:
    assert meshkit("-q", "probe", "schedule", "--yes").err == ""
    assert len(probing.asked) == 1


WRONG: dict[str, tuple[str, str]] = {
    "an unknown datacenter": ("run ask eks", "ask: unknown datacenter, did you mean aks?"),
    "an unknown mechanism": ("run aks a:1 --mechanism tpc", "tpc: unknown mechanism, did you mean tcp?"),
    "two ends": ("run --count 3 --for 1m", "--count can't be combined with --for"),
    "an interval without a unit": ("matrix --interval 5", "--interval: invalid duration '5'"),
    "an expectation that is none": ("run --expect fast", "--expect: 'fast' is not an expectation"),
    "a latency without a unit": ("run --expect p99<120", "--expect: p99 needs a time in us, ms or s"),
    "a loss without a unit": ("run --expect loss<1", "--expect: loss needs a percentage"),
    "an expectation of results that is none": ("results --expect fast", "--expect: 'fast' is not an expectation"),
    "an unknown form": ("run --output yaml", "'yaml' is not one of"),
    "a file that can't be written": ("matrix --write /nowhere/x.html", "--write: can't write /nowhere/x.html"),
    "a time that is none": ("results --since yesterday", "--since: invalid duration 'yesterday'"),
    "a time too short": ("results --since 1s", "--since: 1s is out of range"),
    "no such probes.yaml": ("schedule -f nowhere.yaml --yes", "nowhere.yaml: file not found"),
    "a schedule unasked": ("schedule", "confirmation required, but stdin is not a terminal"),
    "deletion without confirmation": ("schedule delete", "confirmation required, but stdin is not a terminal"),
    "options before a command's name": ("schedule --yes list", "options must follow the subcommand list"),
    "an unknown federation": ("run --federation shop", "found no federation shop"),
    "an option for plain clusters": ("matrix --via pods", "--via applies only to clusters without a federation"),
    "an unknown command": ("rnu", "no such command 'rnu'"),
    "a secret": ("run aks --mechanism http --target url=https://u:p@a/", "this looks like a secret"),
}


@pytest.mark.parametrize(("call", "error"), WRONG.values(), ids=WRONG.keys())
def test_invalid_arguments_send_no_probes(meshkit: Meshkit, probing: Probing, call: str, error: str) -> None:
    result = meshkit("probe", *call.split())
    assert (result.code, result.out) == (2, ""), result.err
    assert error in result.err.lower() or error in result.err
    assert "meshkit: error: " in result.err
    assert "meshkit: hint: " in result.err
    assert probing.asked == []


def test_completion(probing: Probing) -> None:
    del probing
    assert completion.sources("") == ["aks", "eks", "local"]
    assert completion.sources("l") == ["local"]
    assert completion.mechanisms("t") == ["tcp", "tls"]
    assert completion.mechanisms("e") == []
    assert completion.layers("") == ["network", "gateway", "rpc", "mesh"]


def test_example_expectations_are_valid() -> None:
    assert [condition.text for condition in expect.parse("p99<120ms, loss<0.1%")] == ["p99<120ms", "loss<0.1%"]


def test_watch_refuses_rate_with_interval(meshkit: Meshkit) -> None:
    assert "--rate: 0 is out of range" in meshkit("probe", "watch", "--rate", "0").err
    assert "can't be combined" in meshkit("probe", "watch", "--rate", "5", "--interval", "1s").err
