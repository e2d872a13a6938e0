"""Test that secrets never appear in output, events, Helm values or objects other than Secrets."""

from __future__ import annotations

import base64
import json
import logging
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from fakes.federation import FakeFederation
from meshkit.mesh.consul import consul_names
from meshkit.probes.control.agent_names import PROBE_RELEASE

Meshkit = Callable[..., Any]


def secrets_of(world: FakeFederation) -> dict[str, str]:
    """Return the federation's secret values by name."""
    held, authority = world.state.secrets(), (world.state.path / "authority.pem").read_text()
    assert held
    found = {f"token {name}": token.reveal() for name, token in held.tokens.items()}
    found["gossip key"] = held.gossip.reveal()
    found["CA key"] = _body(authority[authority.index("PRIVATE KEY") :])
    for dc in world.federation.datacenters:
        server = world.state.server_certificate(dc.name)
        assert server
        found[f"server key of {dc.name}"] = _body(server[1].reveal())
    return found


def _body(pem: str) -> str:
    """Return a line from the middle of a PEM key. The first line is similar in all keys."""
    return [line for line in pem.splitlines() if "-----" not in line][1]


def find_leaks(texts: Iterable[str], secrets: dict[str, str]) -> set[str]:
    """Return the names of secrets that occur in a text, plain or in base64."""
    found = set()
    for text in texts:
        for name, value in secrets.items():
            if value in text or base64.b64encode(value.encode()).decode() in text:
                found.add(name)
    return found


def read_public_texts(world: FakeFederation) -> list[str]:
    """Return Helm's values and all objects except Secrets."""
    texts = []
    for name, cluster in world.clusters.items():
        helm = world.wan.helms[name]
        for release in (consul_names.CONSUL_RELEASE, PROBE_RELEASE):
            assert helm.values(release, "consul")
            texts.append(json.dumps(helm.values(release, "consul")))
            texts.append(str(helm.release(release, "consul")))
        texts += [json.dumps(m) for (kind, _, _), m in cluster._objects.items() if kind != "Secret"]
    return texts


def test_find_leaks_finds_secrets() -> None:
    secrets = {"a": "seCret", "b": "other"}
    assert find_leaks(["x seCret y"], secrets) == {"a"}
    assert find_leaks([base64.b64encode(b"other").decode()], secrets) == {"b"}
    assert find_leaks(["nothing"], secrets) == set()


def test_federate_shows_no_secret(meshkit: Meshkit, world: FakeFederation, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    texts = []
    for arguments in (
        ("federate", "aks", "eks", "--dry-run", "-o", "json"),
        ("federate", "aks", "eks", "-o", "json"),
        ("--verbose", "federate", "aks", "eks"),
        ("federate", "aks", "eks", "--dry-run"),
        ("status", "-o", "json"),
        ("status",),
        ("check", "-o", "junit"),
        ("allow", "web", "api"),
        ("intentions",),
    ):
        result = meshkit(*arguments)
        assert result.code == 0, result.err
        texts += [result.out, result.err]
    texts += [repr(event) for event in world.events]
    texts += [record.getMessage() for record in caplog.records]
    texts += [repr(world.context()), repr(world.state.secrets())]
    assert find_leaks(texts + read_public_texts(world), secrets_of(world)) == set()


@pytest.mark.parametrize("broken", ["unreachable", "helm", "bug"])
def test_verbose_error_shows_no_secret(
    meshkit: Meshkit, world: FakeFederation, monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    assert meshkit("federate", "aks", "eks").code == 0
    secrets = secrets_of(world)
    if broken == "unreachable":
        world.clusters["eks"].faults.unreachable = True
    elif broken == "helm":
        world.wan.helms["eks"].leave("consul", "consul", "failed")
        world.wan.helms["eks"].fails_with = "boom"
    else:
        monkeypatch.setattr(world.clusters["eks"], "get", lambda _: {}["nothing"])
    result = meshkit("--verbose", "federate", "aks", "eks")
    assert result.code == (3 if broken == "unreachable" else 1)
    assert "Traceback" in result.err
    assert find_leaks([result.out, result.err, *map(repr, world.events)], secrets) == set()


def test_only_owner_can_read_state(meshkit: Meshkit, world: FakeFederation) -> None:
    meshkit("federate", "aks", "eks")
    assert world.state.path.stat().st_mode & 0o777 == 0o700
    assert {file.stat().st_mode & 0o777 for file in world.state.path.iterdir() if file.is_file()} == {0o600}
