"""Test the current code with data that the code of each released commit writes during the test."""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from fakes.federation import FakeFederation
from linux_only import needs_linux
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.lab import cluster_registry
from meshkit.mesh.federation import markers, runner, shared_state
from meshkit.mesh.federation.markers import Marker
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.state_directory import State, root
from meshkit.mesh.federation.state_files import UNSTORED_CONSUL
from meshkit.probes.control import agent_program, schedule_release, scheduled_results
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod import agent_config, agent_schedule
from meshkit.probes.pod.result_store import History, read_results
from meshkit.probes.sample import Series
from meshkit.probes.specs import probes_file
from released import COMMITS, Release, extract

pytestmark = needs_linux("the code of released commits")

HERE = Path(__file__).parent
MINUTES = 120
JOB = "mesh-probe-results-job-nightly"
READ_CURRENT_DATA = """
import json, sys
from meshkit.probes.agent import run
try:
    from meshkit.federation.state.state_directory import State
except ImportError:  # the first release can't read the shared state's generation
    pass
else:
    assert State("mesh").identity() and State("mesh").secrets()
print(len(run.parse(sys.argv[1].encode()).probes))
"""


@dataclass(frozen=True)
class Written:
    """A release's files in ``folder``, its Kubernetes objects by cluster, and its ConfigMaps with results."""

    release: Release
    folder: Path
    objects: dict[str, list[dict[str, Any]]]
    results: dict[str, dict[str, Any]]


class Api:
    """Stores copies of ConfigMaps for an agent."""

    def __init__(self, items: dict[str, dict[str, Any]]) -> None:
        self.items = dict(items)

    def all(self, selector: str) -> list[dict[str, Any]]:
        wanted = dict(pair.split("=") for pair in selector.split(","))
        return [item for item in self.items.values() if wanted.items() <= item["metadata"]["labels"].items()]

    def put(self, item: dict[str, Any]) -> dict[str, Any]:
        item["metadata"]["resourceVersion"] = "2"
        self.items[item["metadata"]["name"]] = item
        return item


@pytest.fixture(scope="module", params=COMMITS, ids=lambda commit: commit[:8])
def written(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Written:
    release, folder = extract(request.param, tmp_path_factory.mktemp("release")), tmp_path_factory.mktemp("data")
    environment = os.environ | {"MESHKIT_STATE_DIR": str(folder / "state"), "MESHKIT_LAB_DIR": str(folder / "lab")}
    arguments = str(folder), str(HERE / "probes.yaml"), str(MINUTES)
    printed = release.python((HERE / "write_data.py.txt").read_text(), *arguments, environment=environment)
    return Written(release, folder, **json.loads(printed))


@pytest.fixture
def mesh(written: Written) -> FakeFederation:
    """Return clusters with the release's Secrets and ConfigMaps, on the machine with its state directory."""
    shutil.copytree(written.folder / "state", root(), dirs_exist_ok=True)
    made = FakeFederation()
    for name, objects in written.objects.items():
        for manifest in objects:
            if manifest["kind"] in ("Namespace", "Secret", "ConfigMap"):
                made.clusters[name].put(manifest)
    made.clusters["aks"].put(written.results[JOB])
    return made


def test_federation_keeps_its_identity_and_secrets(mesh: FakeFederation, written: Written) -> None:
    old = written.folder / "state" / "mesh"
    runner.run(mesh.next_run())

    for name in ("authority.pem", "secrets.json", "server-aks.pem", "server-eks.pem"):
        assert (mesh.state.path / name).read_bytes() == (old / name).read_bytes()
    marker, copy = (read(mesh.clusters["eks"], "consul") for read in (markers.read_marker, shared_state.read))
    assert isinstance(marker, Marker)
    assert isinstance(copy, shared_state.Copy)
    assert marker.federation_id == copy.identity.id == json.loads((old / "federation.json").read_text())["id"]
    assert State("mesh").authority()


def test_federation_keeps_its_consul(mesh: FakeFederation, written: Written) -> None:
    chart = yaml.safe_load((written.release.folder / "charts/consul/values.yaml").read_text())
    mesh.federation = mesh.state.identity().federation
    runner.run(mesh.next_run())

    assert {mesh.wan.values(name)["global"]["image"] for name in mesh.clusters} == {chart["global"]["image"]}


def test_schedule_is_read_whole(mesh: FakeFederation) -> None:
    found = schedule_release.read_schedules(mesh.context())["aks"]
    assert [(e.name, e.kind, e.layers, e.every_s, e.expect) for e in found.wanted] == [
        (e.name, e.kind, e.layers, e.every_s, e.expect)
        for e in probes_file.load(HERE / "probes.yaml", ["aks", "eks"]).entries
    ]
    item = mesh.clusters["aks"].get(Ref("ConfigMap", "mesh-probe-schedule", "consul"))
    assert item
    parsed = agent_schedule.parse(item["data"]["probes.json"])
    assert parsed.rejected == {}
    assert {series.probe for series in parsed.series} == {"network", "gateway", "rpc", "mesh", "http"}


def test_new_cron_jobs_find_their_program_before_the_agent_is_upgraded(mesh: FakeFederation) -> None:
    runner.run(mesh.next_run())
    archive = Ref("ConfigMap", agent_program.get_archive_name(), "consul")
    mesh.clusters["aks"].remove(archive)
    mesh_schedules.deploy_schedule(mesh.context(), probes_file.load(HERE / "probes.yaml", ["aks", "eks"]))
    assert mesh.clusters["aks"].get(archive)


def test_agent_keeps_all_results_and_adds_new_ones(written: Written) -> None:
    api: Any = Api(written.results)
    assert sum(name.removeprefix("mesh-probe-results-").isdecimal() for name in api.items) > 1
    settings = agent_config.ConfigMapSource("consul", segment_bytes=8192)
    for restart in range(3):
        history = History(settings, api)
        history.flush()
        windows = list(history.since(0, now=0))
        assert history.unreadable == {}
        end = max(window["begin"] + window["width_s"] for window in windows)
        history.add([Summary(Series("aks", "eks", "consul", "network"), end, 60.0, {"ok": 5})])
        history.flush()
        assert sum(window["reasons"]["ok"] for window in windows) == 5 * (MINUTES + restart)
    assert api.items[JOB] == written.results[JOB]


def test_command_line_reads_results_of_agents_and_jobs(mesh: FakeFederation, written: Written) -> None:
    runner.run(mesh.next_run())
    ring = [item for name, item in written.results.items() if name.removeprefix("mesh-probe-results-").isdecimal()]
    body = json.dumps({"windows": [window for item in ring for window in read_results(item).summaries]})
    mesh.clusters["aks"].answer = lambda *_: (200, body)
    report = scheduled_results.collect_results(mesh.context(), "mesh", 86400.0)
    assert {series.probe: one.sent for series, one in report.summaries.items()} == {
        "network": 5 * MINUTES,
        "nightly": 5,
    }


def test_release_accepts_current_state_and_requests(written: Written) -> None:
    """Colleagues and agents are not upgraded at the same moment."""
    mesh = FakeFederation()
    mesh.federation = replace(mesh.federation, default_consul=UNSTORED_CONSUL)
    runner.run(mesh.context())
    mesh_schedules.deploy_schedule(mesh.context(), probes_file.load(HERE / "probes.yaml", ["aks", "eks"]))
    sent = [probe.as_json() for probe in schedule_release.read_schedules(mesh.context())["aks"].probes]
    assert int(written.release.python(READ_CURRENT_DATA, json.dumps({"probes": sent}))) == len(sent)


def test_last_release_refuses_federation_whose_consul_it_would_downgrade(tmp_path: Path) -> None:
    runner.run(FakeFederation().context())
    release = extract(COMMITS[5], tmp_path)
    with pytest.raises(AssertionError, match="a newer version of meshkit"):
        release.python(READ_CURRENT_DATA, "{}")


def test_lab_finds_its_clusters(written: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(written.folder / "lab"))
    assert [(node.name, node.index) for node in cluster_registry.list_clusters()] == [("aks", 1), ("eks", 2)]
