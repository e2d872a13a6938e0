"""Test that command lines, files and JSON fields of earlier releases keep working."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import typer

from fakes import evidence
from meshkit.base.compatibility import command_line
from meshkit.base.compatibility.documents import add_old_fields
from meshkit.base.errors import UsageError
from meshkit.cli import command_classes, completion
from meshkit.cli.app import app
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.probes.specs import probes_file
from meshkit.report import trace_output

Meshkit = Callable[..., Any]


def translate(line: str) -> tuple[str, list[str]]:
    root, notices = typer.main.get_command(app), []
    get_options = partial(command_classes._get_options, root.context_class(root))
    return shlex.join(
        command_line.translate(shlex.split(line), get_options, lambda old, _: notices.append(old))
    ), notices


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("doctor", "check --deep"),
        ("--kubeconfig doctor -q doctor a -ojson", "--kubeconfig doctor -q check --deep --context a -o json"),
        ("probe unschedule -y", "probe schedule delete -y"),
        ("intentions -o json --remove '*' api --context a", "intentions delete '*' api --context a"),
        ("trace --explain=no_leader --federation x", "explain no_leader"),
        ("destroy aks --lost=gke -yn x eks", "destroy --context aks --skip gke -y -n x --context eks"),
        ("leave --lost eks", "leave eks --unreachable"),
        ("probe run aks eks --rung rpc --file=--rung", "probe run aks eks --layer rpc --write --rung"),
        ("probe watch --rung mesh --rate 5", "probe watch --layer mesh --rate 5"),
        ("probe matrix --file a", "probe matrix --write a"),
        ("probe results --file a", "probe results --write a"),
        ("support-bundle aks --file a", "support-bundle --context aks --write a"),
        ("status --federation x -- -a", "status --federation x --context -a"),
        ("federate a b --timeout 600", "federate a b --timeout 600s"),
        ("upgrade --timeout=1e3", "upgrade --timeout 1000s"),
        ("discover --timeout .5", "discover --timeout 0.5s"),
        ("--no-color --color version", "version"),
        ("init --show-completion", "--show-completion"),
        ("lab --install-completion", "--install-completion"),
    ],
)
def test_old_command_line_is_translated(old: str, new: str) -> None:
    translated, notices = translate(old)
    assert (translated, bool(notices)) == (new, True)


@pytest.mark.parametrize(
    "line",
    [
        "status --context doctor -ojson",
        "federate --file=--timeout --timeout 10m",
        "federate --timeout nan",
        "probe schedule --file probes.yaml",
        "intentions delete web api",
        "lab up --delay 35",
        "consul --color doctor",
        "status --unknown value",
        "'probe run' --rung x",
        "--kubeconfig",
    ],
)
def test_other_command_line_is_unchanged(line: str) -> None:
    assert translate(line) == (line, [])


def test_notice_is_one_line_on_stderr(meshkit: Meshkit) -> None:
    old, new = meshkit("trace", "--explain", "no_leader"), meshkit("explain", "no_leader")
    assert (old.code, old.out) == (0, new.out)
    assert old.err == "meshkit: note: meshkit trace --explain is deprecated; use meshkit explain\n"


def test_old_option_without_value_is_refused(meshkit: Meshkit) -> None:
    assert meshkit("destroy", "--yes", "aks", "--lost").code == 2
    assert meshkit("intentions", "--remove", "web").code == 2


def test_watch_refuses_rate_with_interval(meshkit: Meshkit) -> None:
    assert "--rate: 0 is out of range" in meshkit("probe", "watch", "--rate", "0").err
    assert "can't be combined" in meshkit("probe", "watch", "--rate", "5", "--interval", "1s").err


def test_trace_has_old_fields_with_old_values() -> None:
    rule = {"rule": Rule("deny", "frontend", "backend")}
    diagnosis = diagnose(evidence.closed(evidence.with_views(evidence.healthy(), rule, rule)))
    found = add_old_fields("trace", trace_output.as_json(diagnosis))
    assert (found["cause"]["weight"], found["cause"]["severity"]) == ("breaks", "error")
    assert [hop["said"] for hop in found["hops"]] == [hop.detail for hop in diagnosis.hops]
    assert add_old_fields("trace", trace_output.as_json(diagnose(evidence.healthy())))["cause"] is None


def test_old_key_of_probes_yaml_is_read(tmp_path: Path) -> None:
    path, notices = tmp_path / "probes.yaml", []
    path.write_text("probes:\n- name: a\n  ladder: [rpc]\n")
    (spec,) = probes_file.load(path, ["aks", "eks"], lambda *names: notices.append(names)).entries
    assert (spec.kind, spec.layers, notices) == ("layers", ("rpc",), [("the key ladder", "layers")])
    for wrong in ("ladder: [wrong]", "ladder: all\n  layers: all"):
        path.write_text(f"probes:\n- name: a\n  {wrong}\n")
        with pytest.raises(UsageError, match=r"probes\.yaml:3"):
            probes_file.load(path, ["aks", "eks"])


@pytest.mark.usefixtures("world")
@pytest.mark.parametrize(("variable", "folder"), [("MESHKIT_CONFIG_DIR", "."), ("XDG_CONFIG_HOME", "meshkit")])
def test_tags_yaml_selects_clusters(
    meshkit: Meshkit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, folder: str
) -> None:
    contexts = [{"name": name, "context": {"cluster": name}} for name in ("aks", "eks")]
    (tmp_path / "kubeconfig").write_text(json.dumps({"contexts": contexts}))
    monkeypatch.delenv("MESHKIT_CONFIG_DIR")
    monkeypatch.setenv(variable, str(tmp_path))
    path = tmp_path / folder / "tags.yaml"
    path.parent.mkdir(exist_ok=True)
    path.write_text("eks: {team: payments, region: moon}\n")
    (found,) = json.loads(meshkit("discover", "--tag", "team=payments", "-o", "json").out)
    assert (found["context"], found["tags"]["region"]) == ("eks", "moon")
    assert completion.tags("te") == ["team=payments"]
    path.write_text("eks:\n  team: [a]\n")
    assert "tags.yaml:2: eks.team: expected a string" in meshkit("discover").err
    assert completion.tags("te") == []
