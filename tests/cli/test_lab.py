"""Test ``meshkit lab`` with a fake lab."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from meshkit.base.errors import UsageError
from meshkit.base.events import Note, Observer
from meshkit.cli import lab as command
from meshkit.cli.lab import create_document
from meshkit.lab import downloads, lab, toolchain, wan
from meshkit.lab.lab import ClusterStatus
from meshkit.lab.topology import Cluster
from meshkit.lab.traffic.traffic_settings import Openings, Settings, SettingsChange

AKS, EKS = Cluster("aks", 1), Cluster("eks", 2)
LINKS = {("eks", "aks"): wan.Link(cut=True), ("aks", "eks"): wan.Link(0.035, 0.002, 0.001, 1400)}
STRICT = Settings(firewall=True, openings=Openings((8080,), (8301,), api_server=True), load_balancer_delay_s=30)
CLUSTERS = (
    ClusterStatus("aks", "10.99.1.1", ready=True, processes=11, logs=Path("/logs"), traffic=STRICT),
    ClusterStatus("eks", "10.99.2.1", ready=True, processes=11, logs=Path("/logs")),
)


class FakeLab:
    """A fake lab that records calls. All clusters exist."""

    def __init__(self) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.traffic = SettingsChange()

    def up(
        self,
        names: Sequence[str],
        change: wan.LinkChange,
        observe: Observer,
        *,
        traffic: SettingsChange,
        node_count: int | None,
    ) -> None:
        self.node_count = node_count
        observe(Note("up"))
        self.traffic = traffic
        self.calls.append(("up", list(names), change))

    def down(self, names: Sequence[str], observe: Observer) -> tuple[str, ...]:
        observe(Note("down"))
        self.calls.append(("down", list(names)))
        return tuple(names)

    def install_tools(self, observe: Observer, *, download: bool | None) -> None:
        observe(Note("tools"))
        self.calls.append(("tools", download))

    def load(self, files: Sequence[Path], names: Sequence[str], observe: Observer) -> None:
        observe(Note("load"))
        self.calls.append(("load", [str(file) for file in files], list(names)))

    def pair(self, a: str, b: str) -> tuple[Cluster, Cluster]:
        return {"aks": AKS, "eks": EKS}[a], {"aks": AKS, "eks": EKS}[b]

    def set_link(self, a: Cluster, b: Cluster, change: wan.LinkChange) -> None:
        self.calls.append(("link", a, b, change))

    def cut(self, a: Cluster, b: Cluster, *, one_way: bool) -> None:
        self.calls.append(("cut", a, b, one_way))

    def heal(self, a: Cluster, b: Cluster) -> None:
        self.calls.append(("heal", a, b))


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> FakeLab:
    """Replace the lab with a fake."""
    made = FakeLab()
    for name in ("up", "down", "install_tools", "load", "pair"):
        monkeypatch.setattr(lab, name, getattr(made, name))
    for name in ("set_link", "cut", "heal"):
        monkeypatch.setattr(wan, name, getattr(made, name))
    monkeypatch.setattr(lab, "status", lambda: CLUSTERS)
    monkeypatch.setattr(wan, "links", lambda: LINKS)
    monkeypatch.setattr(wan, "is_running", lambda: True)
    return made


def run(*words: str) -> str:
    """Run a command and return its stdout. If the command fails, raise its error."""
    result = CliRunner().invoke(command.app, list(words), standalone_mode=False)
    if result.exception:
        raise result.exception
    return result.stdout


@pytest.mark.parametrize(
    ("words", "call"),
    [
        pytest.param("up aks eks", ("up", ["aks", "eks"], wan.LinkChange()), id="up without options changes no link"),
        pytest.param(
            "up aks eks --delay 35ms --jitter 2ms --loss 0.1% --mtu 1400",
            ("up", ["aks", "eks"], wan.LinkChange(0.035, 0.002, 0.001, 1400)),
            id="up with all of them",
        ),
        pytest.param("up aks eks --loss 0%", ("up", ["aks", "eks"], wan.LinkChange(loss=0.0)), id="zero is a value"),
        pytest.param("down", ("down", []), id="down without a name is all"),
        pytest.param("down eks", ("down", ["eks"]), id="down of one"),
        pytest.param("link aks eks --delay 80ms", ("link", AKS, EKS, wan.LinkChange(delay_s=0.08)), id="link"),
        pytest.param("link aks eks --rate 40mbit", ("link", AKS, EKS, wan.LinkChange(rate=40e6)), id="rate"),
        pytest.param("link aks eks --rate off", ("link", AKS, EKS, wan.LinkChange(rate=0)), id="no rate"),
        pytest.param("cut aks eks", ("cut", AKS, EKS, False), id="cut"),
        pytest.param("cut eks aks --one-way", ("cut", EKS, AKS, True), id="cut of one way keeps the order"),
        pytest.param("heal aks eks", ("heal", AKS, EKS), id="heal"),
        pytest.param("tools", ("tools", None), id="tools"),
        pytest.param("tools --download", ("tools", True), id="downloaded tools"),
        pytest.param("tools --build", ("tools", False), id="built tools"),
        pytest.param("load a.tar b.tar", ("load", ["a.tar", "b.tar"], []), id="load into every cluster"),
        pytest.param(
            "load a.tar --cluster aks --cluster eks", ("load", ["a.tar"], ["aks", "eks"]), id="load into some"
        ),
    ],
)
def test_command_calls_lab_once(fake: FakeLab, words: str, call: tuple[Any, ...]) -> None:
    stdout = run(*words.split())
    assert fake.calls == [call]
    assert stdout == "" or words.startswith(("link", "tools"))


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("up aks --delay 35", "invalid delay: '35'"),
        ("up aks --jitter -1ms", "invalid delay: '-1ms'"),
        ("up aks --loss 200%", "invalid packet loss: '200%'"),
        ("up aks --open-port 0", "invalid port: '0'"),
        ("up aks --open-port 65536", "invalid port: '65536'"),
        ("up aks --open-port 53/sctp", "invalid port: '53/sctp'"),
        ("up aks --load-balancer-delay 30", "--load-balancer-delay: invalid duration '30'"),
        ("up aks --load-balancer-delay 2h", "--load-balancer-delay: 2h is out of range"),
        ("link aks eks --rate 40MB", "invalid rate: '40MB'"),
        ("link aks eks --mtu 9000", "invalid MTU: '9000'"),
    ],
)
def test_invalid_option_is_refused(fake: FakeLab, words: str, message: str) -> None:
    with pytest.raises(UsageError, match=message) as raised:
        run(*words.split())
    assert raised.value.hint
    assert fake.calls == []


@pytest.mark.parametrize(
    ("options", "change"),
    [
        ("", SettingsChange()),
        ("--firewall", SettingsChange(firewall=True)),
        ("--no-firewall --load-balancer-delay 0s", SettingsChange(firewall=False, load_balancer_delay_s=0)),
        ("--load-balancer-delay 2m", SettingsChange(load_balancer_delay_s=120)),
        (
            "--open-port 9100/tcp --open-port 8080 --open-port 8301/UDP --open-api-server",
            SettingsChange(openings=Openings((8080, 9100), (8301,), api_server=True)),
        ),
    ],
)
def test_up_passes_only_given_settings(fake: FakeLab, options: str, change: SettingsChange) -> None:
    run("up", "aks", *options.split())
    assert fake.traffic == change


@pytest.mark.usefixtures("fake")
def test_status_shows_settings() -> None:
    assert [" ".join(line.split()) for line in run("status").splitlines()[1:3]] == [
        "aks 10.99.1.1 ready 11 on (open: 8080/tcp, 8301/udp, API server) 30s private /logs",
        "eks 10.99.2.1 ready 11 off 0s private /logs",
    ]


def test_tools_lists_downloaded_and_built_tools(fake: FakeLab, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path))
    downloaded, built = downloads.releases()["kubelet"].path, toolchain.LAB.folder / "helm"
    for path in (downloaded, built):
        path.parent.mkdir(parents=True)
        path.touch()
    assert [line.split() for line in run("tools").splitlines()] == [
        ["TOOL", "SOURCE", "PATH"],
        ["helm", "built", str(built)],
        ["kubelet", "downloaded", str(downloaded)],
    ]
    assert fake.calls == [("tools", None)]


def test_link_without_options_shows_both_directions(fake: FakeLab) -> None:
    lines = run("link", "aks", "eks").splitlines()
    assert [line.split() for line in lines[1:]] == [
        ["aks", "eks", "open", "35", "ms", "2", "ms", "0.1%", "1400", "-"],
        ["eks", "aks", "cut", "0", "ms", "0", "ms", "0%", "1500", "-"],
    ]
    assert fake.calls == []


def test_status_as_json(fake: FakeLab) -> None:
    del fake
    document = json.loads(run("status", "--output", "json"))
    assert document == create_document(CLUSTERS, LINKS)
    assert document["clusters"][0] == {
        "name": "aks",
        "address": "10.99.1.1",
        "ready": True,
        "processes": 11,
        "logs": "/logs",
        "firewall": True,
        "open_ports": ["8080/tcp", "8301/udp"],
        "open_api_server": True,
        "load_balancer_delay_s": 30,
        "routed_pods": False,
        "strict": False,
        "api_delay_s": 0,
        "api_drop_every": 0,
        "api_cut_every_s": 0,
        "nodes": [],
    }
    assert [(link["from"], link["cut"], link["delay_s"]) for link in document["links"]] == [
        ("aks", False, 0.035),
        ("eks", True, 0.0),
    ]


def test_status_without_wan_shows_clusters(fake: FakeLab, monkeypatch: pytest.MonkeyPatch) -> None:
    del fake
    monkeypatch.setattr(wan, "is_running", lambda: False)
    assert "10.99.1.1" in run("status")
    assert json.loads(run("status", "-o", "json"))["links"] == []


@pytest.mark.parametrize("name", ["up", "down", "status", "link", "cut", "heal", "stop", "start", "load", "tools"])
def test_every_command_has_help_with_an_example(name: str) -> None:
    text = run(name, "--help")
    assert f"meshkit lab {name}" in text
    assert "Example" in text


def test_completion_returns_clusters_of_lab(monkeypatch: pytest.MonkeyPatch) -> None:
    from meshkit.lab import cluster_registry  # noqa: PLC0415 - patched where the command looks for it

    monkeypatch.setattr(cluster_registry, "list_clusters", lambda: (AKS, EKS))
    assert command._clusters("a") == ["aks"]
    assert command._clusters("") == ["aks", "eks"]
