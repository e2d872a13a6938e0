"""Test the way out of versions that leak secrets: the error of ``status``, its hint, and the rotations."""

from __future__ import annotations

import itertools
import json
import shlex
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from fakes.backends import replace_backends
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation, described, official_chart, officially
from meshkit.api import consul_upgrades
from meshkit.cli import terminal
from meshkit.mesh.consul.consul_names import LOCAL_AUTH_METHOD
from meshkit.mesh.federation import runner, shared_state
from meshkit.mesh.federation.charts.official import official_source
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.state_directory import find_unfinished
from meshkit.mesh.federation.steps.datacenter_step import update_consul

Meshkit = Callable[..., Any]
UPGRADE = ("upgrade", "--consul-version", "2.1.1", "--yes")
CLUSTERS = ("--context", "aks", "--context", "eks")
CHARTS = {"1.9.11": "1.22.7", "2.0.3": "2.0.3", "2.1.0": "2.1.0"}


@pytest.fixture
def light(world: FakeFederation) -> FakeFederation:
    """Return a federation with the light chart of meshkit 0.4.0."""
    world.federation = replace(described(platform="kind", load_balancer="any"), default_consul="1.22.7")
    runner.run(world.context())
    return world


@pytest.fixture
def official(world: FakeFederation, tmp_path: Path) -> FakeFederation:
    """Return a federation with the defaults of meshkit 0.4.0."""
    charts = {version: official_chart(tmp_path, version, consul) for version, consul in CHARTS.items()}
    for helm in world.wan.helms.values():
        helm.repository.update(charts)
    world.federation = replace(
        officially(described(platform="kind", load_balancer="any")), chart_path="", chart_version="1.9.11"
    )
    runner.run(world.context())
    return world


def list_problems(meshkit: Meshkit) -> list[dict[str, Any]]:
    problems = json.loads(meshkit("status", "--output", "json").out)["problems"]
    return [each for each in problems if each["code"] == "consul_vulnerable"]


def get_command(hint: str) -> list[str]:
    return shlex.split(hint.partition("meshkit ")[2].partition(". ")[0])


def read_secrets(mesh: FakeFederation) -> dict[str, str]:
    secrets = mesh.state.secrets()
    assert secrets
    root = mesh_ca.get_active_root(mesh.context(), "aks")["ID"]
    return {"gossip-key": secrets.gossip.reveal(), "tokens": secrets.tokens["bootstrap"].reveal(), "mesh-ca": root}


def list_replaced(mesh: FakeFederation, before: dict[str, str]) -> list[str]:
    return [name for name, value in read_secrets(mesh).items() if value != before[name]]


def record_installs(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str]]:
    """Return a list that gets the datacenter and the version of Consul after each change of a version."""
    seen: list[tuple[str, str]] = []
    for name, helm in mesh.wan.helms.items():

        def install(*given: Any, name: str = name, original: Any = helm.install, **options: Any) -> None:
            before = mesh.wan.version(name)
            original(*given, **options)
            if mesh.wan.version(name) != before:
                seen.append((name, mesh.wan.version(name)))

        monkeypatch.setattr(helm, "install", install)
    return seen


def stop_before_rotations(meshkit: Meshkit) -> None:
    def die(*_: object) -> None:
        raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(consul_upgrades, "replace_leaked_secrets", die)
        with pytest.raises(Killed):
            meshkit(*UPGRADE)


@pytest.mark.parametrize(
    ("chart", "holes", "replaced"),
    [
        ("light", ["CVE-2026-105765"], ["mesh-ca"]),
        ("official", ["CVE-2026-110720", "CVE-2026-105765"], ["gossip-key", "tokens", "mesh-ca"]),
    ],
)
def test_hint_of_status_ends_the_leaks(
    meshkit: Meshkit, request: pytest.FixtureRequest, chart: str, holes: list[str], replaced: list[str]
) -> None:
    mesh = request.getfixturevalue(chart)
    monkeypatch = request.getfixturevalue("monkeypatch")
    assert (meshkit("status").code, meshkit("check").code) == (1, 1)
    first, second = list_problems(meshkit)
    assert (first["severity"], first["fix"]) == ("error", second["fix"])
    assert [word for word in first["text"].split() if word.startswith("CVE-")] == holes
    assert meshkit("federate", "aks", "eks").code == 0
    before = read_secrets(mesh)
    installs = record_installs(mesh, monkeypatch)
    questions = []
    monkeypatch.setattr(terminal, "confirm", lambda question, **_: questions.append(question))

    result = meshkit(*get_command(first["fix"]))

    assert result.code == 0, result.err
    assert questions == ["upgrade federation mesh to Consul 2.1.1, and replace these secrets?"]
    assert installs == [("aks", "2.0.4"), ("eks", "2.0.4"), ("aks", "2.1.1"), ("eks", "2.1.1")]
    assert list_replaced(mesh, before) == replaced
    status = json.loads(meshkit("status", "--output", "json").out)
    assert (status["problems"], status["unfinished_rotations"]) == ([], [])
    assert meshkit(*UPGRADE, "--dry-run").out.splitlines()[-1] == "nothing to change"
    planned = meshkit("federate", "aks", "eks", "--dry-run").out
    assert planned.splitlines()[-1] == "nothing to change", planned


def test_plan_shows_the_whole_route_and_changes_nothing(meshkit: Meshkit, official: FakeFederation) -> None:
    official.wan.store("aks").tokens["secret"] = {"AccessorID": "a1", "Description": "prometheus"}
    before = {name: cluster.everything() for name, cluster in official.clusters.items()}
    result = meshkit(*UPGRADE, "--dry-run")
    assert [line.partition(" (")[0] for line in result.out.splitlines()] == [
        "upgrade of federation mesh:",
        "  ~ aks: Consul 1.22.7 to 2.0.4 to 2.1.1, chart 1.9.11 to 2.0.3 to 2.1.0",
        "  ~ eks: Consul 1.22.7 to 2.0.4 to 2.1.1, chart 1.9.11 to 2.0.3 to 2.1.0",
        "secrets that the old versions may have leaked:",
        "  replace the gossip key",
        "  replace meshkit's ACL tokens",
        "  replace the mesh CA",
        "  replace the logins of the chart's pods",
        '  replace ACL token a1 "prometheus" in aks',
    ], result.err
    assert {name: cluster.everything() for name, cluster in official.clusters.items()} == before
    assert find_unfinished(official.state) == ()


def test_missing_last_chart_stops_before_the_first_change(meshkit: Meshkit, official: FakeFederation) -> None:
    for helm in official.wan.helms.values():
        del helm.repository["2.1.0"]
    assert "no changes were made" in meshkit(*UPGRADE).err
    assert (official.wan.version("aks"), find_unfinished(official.state)) == ("1.22.7", ())


@pytest.mark.parametrize("command", ["federate aks eks", "rotate gossip-key", "backup create"])
@pytest.mark.usefixtures("official")
def test_other_commands_work_with_leaking_versions(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: str
) -> None:
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "a long enough passphrase")
    file = [str(tmp_path / "backup")] if command.startswith("backup") else []
    result = meshkit(*command.split(), *file)
    assert result.code == 0, result.err


def test_upgrade_to_another_leaking_version_replaces_nothing(meshkit: Meshkit, light: FakeFederation) -> None:
    before = read_secrets(light)
    assert meshkit("upgrade", "--consul-version", "2.0.4", "--yes").code == 0
    assert (list_replaced(light, before), find_unfinished(light.state)) == ([], ())
    assert {each["severity"] for each in list_problems(meshkit)} == {"error"}


@pytest.mark.usefixtures("light")
def test_other_vulnerabilities_are_warnings(meshkit: Meshkit) -> None:
    assert meshkit("upgrade", "--consul-version", "2.1.0", "--yes").code == 0
    assert {(each["severity"], each["fix"]) for each in list_problems(meshkit)} == {
        ("warning", "upgrade Consul: meshkit upgrade --consul-version 2.1.1")
    }
    assert meshkit("status").code == 0


def test_failure_at_a_stop_names_the_final_version(meshkit: Meshkit, light: FakeFederation) -> None:
    eks = light.clusters["eks"]
    answer = eks.answer
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(eks, "answer", lambda *call: (503, "") if light.wan.version("aks") == "2.0.4" else answer(*call))
        stopped = meshkit(*UPGRADE)
    assert "upgrade to Consul 2.0.4 stopped at aks" in stopped.err
    assert meshkit(*get_command(stopped.err.partition("and continue: ")[2]), "--yes").code == 0
    assert ([light.wan.version(name) for name in light.clusters], find_unfinished(light.state)) == (["2.1.1"] * 2, ())


@pytest.mark.parametrize("command", ["upgrade", "hint"])
def test_interrupted_run_keeps_the_rotations_due(meshkit: Meshkit, official: FakeFederation, command: str) -> None:
    official.wan.store("aks").tokens["stolen"] = {"AccessorID": "a1"}
    before = read_secrets(official)
    stop_before_rotations(meshkit)
    assert meshkit("federate", "aks", "eks").code == 0
    shutil.rmtree(official.state.path)  # the next commands run on another machine
    status = meshkit("status", *CLUSTERS)
    assert "to replace them" in status.out, status
    hint = status.out.partition("to replace them")[2].splitlines()[0]
    assert get_command(hint)[:4] == ["rotate", "gossip-key", "tokens", "mesh-ca"]

    result = meshkit(*(UPGRADE if command == "upgrade" else get_command(hint)), *CLUSTERS)

    assert result.code == 0, result.err
    assert 'replace ACL token a1 "" in aks' in result.err
    assert list_replaced(official, before) == ["gossip-key", "tokens", "mesh-ca"]
    assert "stolen" not in official.wan.store("aks").tokens
    assert find_unfinished(official.state) == ()


def test_force_marks_the_rotations_while_consul_is_down(meshkit: Meshkit, light: FakeFederation) -> None:
    before = read_secrets(light)
    serving = light.wan.serving
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(light.wan, "serving", lambda name: light.wan.version("aks") != "1.22.7" and serving(name))
        result = meshkit(*UPGRADE, "--force")
    assert result.code == 0, result.err
    assert (list_replaced(light, before), find_unfinished(light.state)) == (["mesh-ca"], ())


def test_no_token_that_an_administrator_knew_keeps_its_rights(meshkit: Meshkit, official: FakeFederation) -> None:
    store = official.wan.store("aks")
    store.policies["metrics"] = 'agent_prefix "" { policy = "read" }'
    sidecar = {"AuthMethod": "consul-k8s-auth-method", "Local": True}
    kept = {
        "anonymous": {"AccessorID": "00000000-0000-0000-0000-000000000002"},
        "application": {"AccessorID": "a1", **sidecar, "ServiceIdentities": [{"ServiceName": "web"}]},
    }
    store.tokens |= kept | {
        "user": {"AccessorID": "a2", "Description": "prometheus", "Policies": [{"Name": "metrics"}]},
        "disguised": {"AccessorID": "a3", "Description": "meshkit: probe"},
        "expiring": {"AccessorID": "a4", "Description": "short", "ExpirationTime": "2030-01-01T00:00:00Z"},
        "injector": {"AccessorID": "a5", "AuthMethod": LOCAL_AUTH_METHOD, "Local": True},
        "secondary": {"AccessorID": "a6", "AuthMethod": f"{LOCAL_AUTH_METHOD}-eks"},
        "proxy": {"AccessorID": "a7", **sidecar, "ServiceIdentities": [{"ServiceName": "meshkit-ns-aks-shop-1"}]},
    }
    before = set(store.tokens)

    result = meshkit(*UPGRADE)

    assert result.code == 0, result.err
    assert before & set(store.tokens) == set(kept)
    ((secret, copy),) = [each for each in store.tokens.items() if each[1].get("Description") == "prometheus"]
    assert copy["Policies"] == [{"Name": "metrics"}]
    assert f"acl token read -accessor-id {copy['AccessorID']}" in result.err
    assert secret not in result.out + result.err


def test_local_charts_are_found_next_to_the_new_one(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    charts = {version: official_chart(tmp_path, version, consul) for version, consul in CHARTS.items()}
    world.federation = replace(officially(world.federation), chart_path=str(charts["1.9.11"]), chart_version="1.9.11")
    runner.run(world.context())
    monkeypatch.chdir(tmp_path)
    *downloads, command = list_problems(meshkit)[0]["fix"].partition(": ")[2].split(" && ")
    assert [each.split()[-1] for each in downloads] == ["2.0.3", "2.1.0"]
    charts["2.1.0"].rename("consul-2.1.0.tgz")
    refused = meshkit(*get_command(command), "--yes")
    assert (refused.code, downloads[0] in refused.err) == (2, True), refused.err
    charts["2.0.3"].rename("consul-2.0.3.tgz")
    result = meshkit(*get_command(command), "--yes")
    assert result.code == 0, result.err
    assert list_problems(meshkit) == []


def test_gitops_hints_lead_through_each_stop(meshkit: Meshkit, official: FakeFederation) -> None:
    # The fake clusters have no GitOps tool, so a run without GitOps installs what the user would commit.
    def commit(chart: str) -> None:
        identity = official.state.identity()
        assert identity
        committed = replace(identity.federation, gitops=False, chart_version=chart)
        context = replace(official.context(), federation=committed)
        for dc in committed.datacenters:
            official_source.download(context, dc)
            update_consul(context, "", dc, mesh_releases.require_gateway_addresses(context))
            mesh_releases.install(context, "", dc, mesh_releases.create_probe_spec(context, dc))

    official.federation = replace(official.federation, gitops=True)
    shared_state.publish_everywhere(official.context())
    before = read_secrets(official)
    for chart in ("2.0.3", "2.1.0"):
        assert find_unfinished(official.state) == ()
        command = get_command(list_problems(meshkit)[0]["fix"])
        assert command == ["federate", "--gitops", "aks", "eks", "--chart-version", chart]
        commit(chart)
        result = meshkit(*command)
        assert result.code == 0, result.err
    assert "to Consul's image with the tag 2.1.1" in list_problems(meshkit)[0]["fix"]
    rotated = meshkit(*get_command(result.err.partition("To replace them, run: ")[2].splitlines()[0]))
    assert rotated.code == 0, rotated.err
    assert list_replaced(official, before) == ["gossip-key", "tokens", "mesh-ca"]


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
def test_same_command_continues_after_any_write(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, moment: Any
) -> None:
    for place in itertools.count(1):
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / str(place)))
        mesh = replace_backends(monkeypatch)
        mesh.federation = replace(mesh.federation, default_consul="1.22.7")
        runner.run(mesh.context())
        before = read_secrets(mesh)
        killer = Killer(place, moment)
        with pytest.MonkeyPatch.context() as patch, suppress(Killed):
            patch.setattr(mesh, "context", partial(mesh.context, killer=killer))
            meshkit(*UPGRADE)
        if not killer.dead:
            break
        assert list_problems(meshkit) or find_unfinished(mesh.state) or list_replaced(mesh, before), place
        result = meshkit(*UPGRADE)
        assert result.code == 0, f"killed {moment} write {place}: {result.err}"
        assert (list_replaced(mesh, before), find_unfinished(mesh.state)) == (["mesh-ca"], ()), place
    assert place > 20
