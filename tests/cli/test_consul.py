"""Test the errors of ``meshkit consul``, and the options in hints. integration/pasting runs the real program."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.cli.consul import MAX_STDIN
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.consul_cli import ConsulCommand, Outcome, read_output

Meshkit = Callable[..., Any]


@given(st.binary() | st.just(b"\0end\0"), st.integers(1, 20))
def test_read_output_separates_stdout_in_chunks_of_any_size(stdout: bytes, size: int) -> None:
    data, written = stdout + b"\0end-1-2 first\nsecond", list[bytes]()

    outcome = read_output((data[i : i + size] for i in range(0, len(data), size)), "end-1-", written.append)

    assert (b"".join(written), outcome) == (stdout, Outcome(2, "first\nsecond"))


def test_read_output_fails_without_exit_code() -> None:
    with pytest.raises(MeshkitError, match="without an exit code"):
        read_output([b"some output"], "end-", list[bytes]().append)


@pytest.mark.usefixtures("world")
@pytest.mark.parametrize("name", ["-", "/dev/stdin", "@/dev/stdin", "-rules=@/dev/stdin"])
def test_stdin_reaches_consul(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    assert meshkit("federate", "aks", "eks").code == 0
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"rules")))
    monkeypatch.setattr(ConsulCommand, "run", lambda command, *_: Outcome(0, command.stdin.decode()))

    assert meshkit("consul", "--", "acl", name).err == "rules\n"


@pytest.mark.usefixtures("world")
def test_hint_for_local_file_replaces_its_at_sign_too(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch) -> None:
    assert meshkit("federate", "aks", "eks").code == 0
    monkeypatch.setattr(ConsulCommand, "run", lambda *_: Outcome(1, f"open {__file__}: no such file or directory"))

    assert f"pass - instead of @{__file__} and" in meshkit("consul", "kv", "put", "key", f"@{__file__}").err


def test_large_stdin_is_refused(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(bytes(MAX_STDIN + 1))))

    result = meshkit("consul", "config", "write", "-")

    assert result.code == 2
    assert "stdin is larger than 4 MiB" in result.err


def test_unknown_datacenter_pod_and_missing_server_are_reported(meshkit: Meshkit, world: FakeFederation) -> None:
    assert meshkit("federate", "aks", "eks").code == 0

    datacenter = meshkit("consul", "--datacenter", "ekss", "members")
    pod = meshkit("consul", "--pod", "web", "members")
    world.clusters["eks"].delete(Ref("StatefulSet", "consul-server", "consul"))
    missing = meshkit("--kubeconfig", "my config", "consul", "--datacenter", "eks", "members")

    assert (datacenter.code, pod.code, missing.code) == (2, 2, 3)
    assert "hint: use eks" in datacenter.err
    assert "hint: use one of: consul-server-0" in pod.err
    assert "kubectl --kubeconfig 'my config' --context eks -n consul describe statefulsets,pods" in missing.err


@pytest.mark.usefixtures("world")
@pytest.mark.parametrize(("name", "option"), [("mesh", ""), ("prod", " --federation prod")])
def test_commands_in_output_name_federation_unless_it_is_default(meshkit: Meshkit, name: str, option: str) -> None:
    created = meshkit("federate", "aks", "eks", "--federation", name)
    refused = meshkit("leave", "aks", "--yes")

    assert f"next: meshkit status{option}; meshkit check{option}; meshkit expose --help" in created.out
    assert f"remove the whole federation: meshkit destroy{option}\n" in refused.err
