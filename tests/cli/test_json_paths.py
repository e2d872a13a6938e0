"""Test that no field of a command's JSON moves or disappears, by running the commands on fake clusters.

``MESHKIT_UPDATE_GOLDEN=1`` adds new paths to the list, and removes none.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from compatibility import surface
from fakes import dns, evidence, installations
from fakes.federation import FakeFederation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.mesh.collect import sidecar_tracer

Meshkit = Callable[..., Any]
LIST = Path(surface.__file__).with_name("json_paths.txt")

COMMANDS = {
    "allow web api": "",
    "backup inspect file": "backup create file",
    "certificates": "",
    "check": "",
    "check --deep": "",
    "destroy --dry-run": "",
    "discover": "",
    "dns enable": "",
    "dns status": "dns enable",
    "failover list": "failover set api --to eks",
    "failover set api --to eks": "",
    "federate aks eks": "",
    "federate aks eks --gateways 3 --dry-run": "",
    "intentions": "allow web api",
    "intentions delete web api": "allow web api",
    "leave eks --dry-run": "",
    "probe schedule --dry-run": "",
    "render --format values": "",
    "restore file --dry-run": "backup create file",
    "rotate gossip-key": "",
    "rotate gossip-key --dry-run": "",
    "status": "",
    "trace eks/frontend aks/backend": "",
    "upgrade --consul-version 2.1.2 --dry-run": "",
    "upgrade --consul-version 2.1.2 --yes": "",
}
"""Each command, and a command that creates something for it to show."""


def check_paths(meshkit: Meshkit, command: str) -> None:
    result = meshkit(*command.split(), "--output", "json")
    assert result.out, result.err
    found = set(surface.find_paths(json.loads(result.out)))
    lists = surface.read_list(LIST)
    if os.environ.get("MESHKIT_UPDATE_GOLDEN") == "1":
        lists[command] = lists.get(command, set()) | found
        surface.write_list(LIST, lists)
    assert found
    assert lists[command] - found == set(), "keep these fields"
    assert found - lists[command] == set(), f"MESHKIT_UPDATE_GOLDEN=1 adds these fields to {LIST.name}"


@pytest.mark.parametrize("command", COMMANDS)
def test_fields_keep_their_paths(
    meshkit: Meshkit, world: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("meshkit.clusters.backends.clock.SystemClock.now", lambda _: world.clock.now())
    assert meshkit("federate", "aks", "eks", "--chart", "light").code == 0
    dns.install(world)
    Path("kubeconfig").write_text("contexts: [{name: aks}, {name: eks}, {name: gone}]")
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    if COMMANDS[command]:
        assert meshkit(*COMMANDS[command].split()).code == 0
    if command.startswith("trace"):
        rule = {"rule": Rule("deny", "frontend", "backend")}
        denied = evidence.closed(evidence.with_views(evidence.healthy(), rule, rule))
        monkeypatch.setattr(sidecar_tracer.Trace, "__call__", lambda _: denied)
    if command == "status":
        # Without a problem, the output lacks the fields of problems.
        world.clusters["eks"].remove(Ref("Secret", "meshkit-gossip", "consul"))
    if command == "check --deep":
        world.clusters["eks"].agents.answers = lambda: iter([])
    check_paths(meshkit, command)


def test_fields_of_adoption_keep_their_paths(meshkit: Meshkit, world: FakeFederation) -> None:
    theirs = installations.Made()
    for name, helm in world.wan.helms.items():
        installations.install(world.clusters[name], helm, theirs, installations.values(name), with_key=name == "aks")
        helm.repository["2.1.0"] = installations.CHART
    check_paths(meshkit, "federate --adopt aks eks --dry-run")
