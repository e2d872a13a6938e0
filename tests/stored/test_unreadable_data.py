"""Test that damaged data and data of newer formats are named, never quoted and never overwritten."""

from __future__ import annotations

import base64
import copy
import gzip
import json
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.lab import cluster_registry
from meshkit.mesh.federation import runner, shared_state
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.state_directory import State
from meshkit.probes.control import schedule_release
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod import agent_config
from meshkit.probes.pod.agent_schedule import ScheduleSource
from meshkit.probes.pod.job_command import append_results
from meshkit.probes.pod.result_store import LABELS, SEGMENT, Store, create_chunk, create_config_map
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.probes.sample import Series

CANARY = "canary-7d1e"
NEWER = {"metadata": {"annotations": {formats.ANNOTATION: "2"}}}
SETTINGS = agent_config.ConfigMapSource("consul", segments=3, segment_bytes=400)


class Api:
    """Stores ConfigMaps for an agent."""

    def __init__(self, *items: dict[str, Any]) -> None:
        self.items = {item["metadata"]["name"]: copy.deepcopy(item) for item in items}

    def get(self, name: str) -> dict[str, Any]:
        return self.items[name]

    def all(self, _selector: str) -> list[dict[str, Any]]:
        return list(self.items.values())

    def put(self, item: dict[str, Any]) -> dict[str, Any]:
        item["metadata"]["resourceVersion"] = "2"
        self.items[item["metadata"]["name"]] = item
        return item


def window(minute: int) -> Summary:
    return Summary(Series("aks", "eks", "consul", "network"), 60.0 * minute, 60.0, {"ok": 1})


def pack(*minutes: int) -> bytes:
    return b"".join(create_chunk([window(minute).as_json()]).data for minute in minutes)


def segment(place: int, number: int, content: bytes, version: str = "1") -> dict[str, Any]:
    metadata = {"name": f"mesh-probe-results-{place}", "labels": LABELS, "resourceVersion": "1"}
    item = create_config_map(metadata, content)
    item["metadata"]["annotations"] = {SEGMENT: str(number), formats.ANNOTATION: version}
    return item


def start(api: Any) -> Store:
    store = Store(SETTINGS, api)
    store.flush()
    return store


def minutes(store: Store) -> list[float]:
    return [each["begin"] / 60 for each in store.since(0)]


@pytest.fixture
def mesh() -> FakeFederation:
    made = FakeFederation()
    runner.run(made.context())
    return made


UNREADABLE = pytest.mark.parametrize(
    ("item", "readable", "problem"),
    [
        pytest.param(segment(1, 1, pack(1), "2"), [], "it has results format 2", id="newer"),
        pytest.param(segment(1, 1, b"text"), [], "damaged", id="not gzip"),
        pytest.param(segment(1, 1, pack(1) + b"text"), [1], "damaged", id="damaged end"),
        pytest.param(segment(1, 1, pack(1, 2)[:-4]), [1, 2], "damaged", id="cut off"),
        pytest.param(
            segment(1, 1, gzip.compress(b"{}\n" + gzip.decompress(pack(1, 2)))), [1, 2], "damaged", id="invalid line"
        ),
    ],
)


@UNREADABLE
def test_agent_writes_around_unreadable_results(item: dict[str, Any], readable: list[int], problem: str) -> None:
    api = Api(item)
    store = start(api)
    for minute in range(10, 40):
        store.add([window(minute).as_json()])
        store.flush()
    assert api.items["mesh-probe-results-1"] == item
    assert problem in store.unreadable["mesh-probe-results-1"]
    found = minutes(start(api))
    assert found == minutes(store)
    assert [minute for minute in found if minute < 10] == readable
    assert found[-3:] == [37, 38, 39]


@UNREADABLE
def test_job_refuses_unreadable_results(item: dict[str, Any], readable: list[int], problem: str) -> None:
    with pytest.raises(MeshkitError, match=problem):
        append_results(item, "job", SETTINGS, [window(len(readable) + 1)])


def test_agent_reports_that_no_config_map_is_writable() -> None:
    store = start(Api(*(segment(place, place, b"text") for place in range(3))))
    store.add([window(1).as_json()])
    with pytest.raises(MeshkitError, match="can't store results"):
        store.flush()
    assert minutes(store) == [1]


def test_agent_notices_emptied_config_map(monkeypatch: pytest.MonkeyPatch) -> None:
    api = Api(segment(0, 0, b"text"))
    store = start(api)
    del api.items["mesh-probe-results-0"]["binaryData"]
    monkeypatch.setattr("meshkit.probes.pod.result_store.RELOAD_S", 0.0)
    store.flush()
    assert store.unreadable == {}


def test_segment_in_two_config_maps_counts_once() -> None:
    assert minutes(start(Api(segment(0, 7, pack(1)), segment(1, 7, pack(1, 2)), segment(2, 7, pack(3))))) == [1, 2, 3]


@pytest.mark.parametrize(
    "use", [State.identity, State.secrets, State.remove, lambda state: state.locked().__enter__()], ids=range(4)
)
def test_newer_state_directory_is_refused(mesh: FakeFederation, use: Callable[[State], object]) -> None:
    file = mesh.state.path / "format"
    assert file.read_text() == "1\n"
    file.write_text("2\n")
    with pytest.raises(
        formats.NewerVersionError, match="it has state format 2, and this version reads formats up to 1"
    ):
        use(mesh.state)
    assert (mesh.state.path / "secrets.json").exists()


@pytest.mark.parametrize("cluster", ["aks", "eks"])
@pytest.mark.parametrize(
    "ref", [Ref("Secret", "meshkit-state", "consul"), Ref("ConfigMap", "meshkit-federation", "consul")], ids=str
)
def test_newer_object_is_not_overwritten(mesh: FakeFederation, cluster: str, ref: Ref) -> None:
    mesh.clusters[cluster].patch(ref, NEWER)
    before = mesh.clusters[cluster].get(ref)
    with pytest.raises(MeshkitError) as refused:
        runner.run(mesh.context())
    errors = getattr(refused.value, "errors", [refused.value])
    assert any(f"a newer version of meshkit wrote {ref.kind} {ref.name}" in error.text for error in errors)
    assert mesh.clusters[cluster].get(ref) == before


def test_search_names_newer_federation(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].patch(Ref("ConfigMap", "meshkit-federation", "consul"), NEWER)
    with pytest.raises(formats.NewerVersionError):
        federation_lookup.search(mesh.clusters.__getitem__, ["aks"], "consul", "")


@pytest.mark.parametrize(
    ("change", "problem"), [(NEWER, "state format 2"), ({"data": {"authority.pem": "a"}}, "damaged")]
)
def test_unreadable_ca_key_is_not_overwritten(mesh: FakeFederation, change: dict[str, Any], problem: str) -> None:
    shared_state.share_ca_key(mesh.context(), b"")
    mesh.clusters["aks"].patch(Ref("Secret", "meshkit-ca-key", "consul"), change)
    with pytest.raises(MeshkitError, match=problem):
        shared_state.share_ca_key(mesh.context(), b"")


def test_newer_schedule_is_refused(mesh: FakeFederation, tmp_path: Path) -> None:
    ref = Ref("ConfigMap", "mesh-probe-schedule", "consul")
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec([ProbeSpec("links")]))
    mesh.clusters["eks"].patch(ref, {"metadata": {"annotations": {"meshkit.dev/format": "3"}}})
    api: Any = Api(mesh.clusters["eks"].get(ref) or {})
    for use in (
        lambda: schedule_release.read_schedules(mesh.context()),
        lambda: mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec([ProbeSpec("other")])),
        ScheduleSource(api, ref.name, tmp_path).read,
    ):
        with pytest.raises(MeshkitError, match="schedule format 3"):
            use()


@pytest.mark.parametrize("name", ["federation.json", "secrets.json", "authority.pem"])
def test_damaged_file_is_kept_when_the_clusters_copy_replaces_it(mesh: FakeFederation, name: str) -> None:
    file = mesh.state.path / name
    whole = file.read_bytes()
    file.write_bytes(whole[:-40])
    state = mesh.state
    state.use({name: whole})
    with state.locked():
        assert file.read_bytes() == whole
    assert [kept.read_bytes() for kept in state.path.glob("*.damaged-*")] == [whole[:-40]]


@pytest.mark.parametrize("change", [{CANARY: 1}, {"generation": CANARY}, {"id": CANARY}, {"datacenters": CANARY}])
def test_errors_dont_quote_state(mesh: FakeFederation, change: dict[str, Any]) -> None:
    file = mesh.state.path / "federation.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | change))
    data = {"federation.json": base64.b64encode(file.read_bytes()).decode()}
    mesh.clusters["aks"].patch(Ref("Secret", "meshkit-state", "consul"), {"data": data})
    for use in (mesh.state.identity, lambda: shared_state.read(mesh.clusters["aks"], "consul")):
        with pytest.raises(MeshkitError) as refused:
            use()
        assert CANARY not in "".join(traceback.format_exception(refused.value))


def test_agent_configuration_has_version(tmp_path: Path) -> None:
    file = tmp_path / "job.json"
    old = {"source": "aks", "federation": "mesh", "probes": [], "count": 3, "kubernetes": {"namespace": "consul"}}
    file.write_text(json.dumps(old))
    assert agent_config.load_config(file, agent_config.JobConfig).count == 3
    file.write_text(json.dumps({"format": 2}))
    with pytest.raises(formats.NewerVersionError, match="agent configuration format 2"):
        agent_config.load_config(file, agent_config.JobConfig)


@pytest.mark.parametrize(
    ("name", "content", "problem"),
    [
        ("clusters.format", "3", "lab format 3"),
        ("clusters.format", CANARY, "invalid format version"),
        ("clusters.json", "{", "damaged"),
        ("clusters.json", '{"aks": "one"}', "damaged"),
    ],
)
def test_unreadable_lab_is_not_overwritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, content: str, problem: str
) -> None:
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path))
    cluster_registry.allocate(["aks"])
    (tmp_path / name).write_text(content)
    with pytest.raises(MeshkitError, match=problem):
        cluster_registry.allocate(["eks"])
    assert (tmp_path / name).read_text() == content
