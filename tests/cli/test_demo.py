"""Test ``meshkit demo`` with a fake lab and fake clusters."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import FakeFederation
from fakes.proxies import FakeProxies
from meshkit.api import digits
from meshkit.api.demo import page_server
from meshkit.api.demo.demo_installation import FEDERATION
from meshkit.lab import cluster_registry, lab, lab_preflight, packages, toolchain, wan
from meshkit.lab.topology import Cluster
from meshkit.lab.traffic.traffic_settings import SettingsChange
from meshkit.mesh.federation.state_directory import State
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE

Meshkit = Callable[..., Any]
AKS, EKS = Cluster("aks", 1, FEDERATION), Cluster("eks", 2, FEDERATION)


class FakeLab:
    """A fake lab that keeps a list of clusters like the real lab, and records installed packages."""

    def __init__(self) -> None:
        self.links: list[wan.LinkChange] = []
        self.missing: tuple[str, ...] = ()
        self.pages: list[tuple[str, int]] = []

    def up(
        self, names: Sequence[str], change: wan.LinkChange, _: object, *, creator: str, traffic: SettingsChange
    ) -> None:
        assert traffic == SettingsChange(firewall=True)
        self.links.append(change)
        cluster_registry.allocate(names, creator)

    def down(self, names: Sequence[str], _: object) -> None:
        assert names, "this would remove every cluster of the lab"
        cluster_registry.remove([cluster_registry.find(name) for name in names])

    def install(self, names: Sequence[str], _: object) -> None:
        assert tuple(names) == self.missing
        self.missing = ()


@pytest.fixture(autouse=True)
def fake(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, world: FakeFederation) -> FakeLab:
    """Replace the lab with a fake. All tools exist, and the user is root."""
    FakeProxies(world)
    made = FakeLab()
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path / "lab"))
    for name in ("SUDO_UID", "MESHKIT_CACHE_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(lab_preflight, "require_root", lambda: None)
    monkeypatch.setattr(lab_preflight, "check", lambda **_: None)
    monkeypatch.setattr(packages, "missing", lambda: made.missing)
    monkeypatch.setattr(packages, "install", made.install)
    monkeypatch.setattr(toolchain, "missing", lambda: ())
    monkeypatch.setattr(toolchain, "install_all", lambda _: None)
    monkeypatch.setattr(toolchain, "tool", lambda name: Path("/tools") / name)
    monkeypatch.setattr(page_server, "start", lambda context, port: made.pages.append((context, port)))
    monkeypatch.setattr(page_server, "stop", made.pages.clear)
    monkeypatch.setattr(digits, "_recognize", lambda _: {"digit": 1, "answered_by": {"datacenter": "eks"}})
    monkeypatch.setattr(lab, "up", made.up)
    monkeypatch.setattr(lab, "down", made.down)
    return made


def test_demo_reports_requests_and_next_steps(meshkit: Meshkit, fake: FakeLab) -> None:
    for _ in "first", "second":
        result = meshkit("demo")
        assert result.code == 0, result.err
        assert result.out.startswith(
            "mesh-probe-aks in aks reached mesh-probe-eks in eks through the mesh\n"
            "mesh-probe-eks in eks reached mesh-probe-aks in aks through the mesh\n"
        )
        assert "  meshkit status\n" in result.out
    assert cluster_registry.list_clusters() == (AKS, EKS)
    assert fake.links[-1] == wan.LinkChange(delay_s=0.035, cut=False)


def test_demo_schedules_probes_unless_user_has_schedule(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path
) -> None:
    def read(name: str) -> str:
        return world.wan.helms[name].values(SCHEDULE_RELEASE, "consul")["wanted"]

    assert meshkit("demo").code == 0
    world.wan.helms["eks"].uninstall(SCHEDULE_RELEASE, "consul")  # as after an interrupted run
    assert meshkit("demo").code == 0
    assert read("aks") == read("eks")
    (tmp_path / "probes.yaml").write_text("probes: [{name: mine, from: [eks], layers: [gateway]}]")
    result = meshkit("probe", "schedule", "-f", str(tmp_path / "probes.yaml"), "--yes")
    assert result.code == 0, result.err
    assert meshkit("demo").code == 0
    assert "mine" in read("eks")


def test_app_only_schedules_nothing_and_asks_nothing(meshkit: Meshkit, world: FakeFederation) -> None:
    meshkit("federate", "aks", "eks", "--chart", "light")
    assert meshkit("demo", "--app-only").code == 0
    assert world.wan.helms["aks"].release(SCHEDULE_RELEASE, "consul") is None
    assert meshkit("demo", "--app-only", "--down").out == "removed the demo application\n"


def test_dry_run_of_removal_lists_releases_and_keeps_them(meshkit, world):
    meshkit("federate", "aks", "eks", "--chart", "light")
    meshkit("demo", "--app-only")
    assert digits.FRONTEND in meshkit("demo", "--app-only", "--down", "--dry-run").out
    assert world.wan.helms["aks"].release(digits.FRONTEND, digits.NAMESPACE)


def test_dry_run_of_whole_demo_is_refused(meshkit):
    assert meshkit("demo", "--dry-run").code == 2
    assert cluster_registry.list_clusters() == ()


def test_demo_keeps_hint_for_damaged_kubeconfig(meshkit: Meshkit, tmp_path: Path) -> None:
    (tmp_path / "kubeconfig").write_text("contexts: 5\n")
    result = meshkit("demo")
    assert result.code == 2
    assert "config view" in result.err
    assert "other names" not in result.err


def test_down_removes_only_what_demo_created(meshkit: Meshkit, world: FakeFederation) -> None:
    own = cluster_registry.allocate(["mine"])
    meshkit("demo")
    world.state.save_identity(world.federation)
    own_federation = State("mesh")
    own_federation.save_identity(world.federation)
    assert State(FEDERATION).identity()
    for _ in "first", "second":
        result = meshkit("demo", "--down")
        assert result.code == 0, result.err
    assert cluster_registry.list_clusters() == own
    assert State(FEDERATION).identity() is None
    assert own_federation.identity()


def test_demo_refuses_lab_cluster_of_user(meshkit: Meshkit, fake: FakeLab) -> None:
    own = cluster_registry.allocate(["aks"])
    result = meshkit("demo")
    assert result.code == 2
    assert "can't use the lab cluster aks" in result.err
    assert "meshkit demo demo-aks demo-eks" in result.err
    assert cluster_registry.list_clusters() == own
    assert fake.links == []


def test_demo_refuses_kubeconfig_context_of_user(meshkit: Meshkit, fake: FakeLab, tmp_path: Path) -> None:
    (tmp_path / "kubeconfig").write_text("contexts: [{name: eks, context: {cluster: c, user: u}}]\n")
    result = meshkit("demo")
    assert result.code == 2
    assert "meshkit demo demo-aks demo-eks" in result.err
    assert fake.links == []


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        (["aks"], "meshkit demo aks eks"),
        (["aks", "aks"], "meshkit demo aks eks"),
        (["aks", "eks", "gke"], "meshkit demo aks eks"),
        (["paris", "tokyo"], "meshkit demo --down"),
        (["aks", "eks", "--down"], "meshkit demo --down"),
    ],
)
def test_demo_refuses_wrong_clusters(meshkit: Meshkit, arguments: list[str], hint: str) -> None:
    cluster_registry.allocate(["aks", "eks"], FEDERATION)
    result = meshkit("demo", *arguments)
    assert result.code == 2
    assert result.err.rstrip().endswith(hint)
    assert cluster_registry.list_clusters() == (AKS, EKS)


def test_demo_starts_new_federation_if_clusters_are_gone(meshkit: Meshkit, world: FakeFederation) -> None:
    meshkit("demo")
    before = State(FEDERATION).identity()
    cluster_registry.remove(cluster_registry.list_clusters())
    for name in ("aks", "eks"):
        world.add_cluster(name)
    FakeProxies(world)
    meshkit("demo")
    after = State(FEDERATION).identity()
    assert before
    assert after
    assert before.id != after.id


def test_demo_asks_before_it_installs_packages(meshkit: Meshkit, fake: FakeLab) -> None:
    fake.missing = ("runc",)
    result = meshkit("demo")
    assert result.code == 2
    assert "--yes" in result.err
    assert fake.missing
    assert meshkit("demo", "--yes").code == 0
    assert not fake.missing


def test_next_steps_with_sudo_repeat_settings_without_secrets(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("SUDO_UID", "1000")
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "hunter2")
    out = meshkit("demo").out
    assert out.index("  sudo -s\n") < out.index("  export ") < out.index("  meshkit status\n")
    assert f" KUBECONFIG={tmp_path}/kubeconfig " in out
    assert re.search(r" PATH=\S+:/tools:\$PATH\n", out)
    assert "hunter2" not in out


def test_next_steps_name_federation_if_there_are_several(meshkit: Meshkit, world: FakeFederation) -> None:
    State("mine").save_identity(world.federation)
    assert f"  meshkit status --federation {FEDERATION}\n" in meshkit("demo").out
