"""Test the state directory."""

from __future__ import annotations

import json
import traceback
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import described
from meshkit.base.errors import MeshkitError
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments
from meshkit.mesh.federation.state_directory import TOKEN_NAMES, State, known, root
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.certs import inspect

NOW = datetime(2030, 1, 2, tzinfo=UTC)
FEDERATION = from_arguments(["aks", "eks"])


@pytest.fixture
def state() -> State:
    """Return the state of a federation that does not exist yet."""
    return State("mesh")


def fill(state: State, federation: Federation = FEDERATION) -> None:
    """Write all files in the order in which a first run writes them."""
    state.save_identity(federation)
    state.ensure_authority(certs.load_profile("ca"), NOW)
    state.ensure_secrets()
    authority = state.authority()
    assert authority
    for dc in federation.datacenters:
        sans = certs.load_profile("server").sans(datacenter=dc.name, namespace=dc.namespace)
        state.save_server_certificate(dc.name, *authority.issue(certs.load_profile("server"), sans, dc.name, NOW))


def test_reading_unknown_federation_creates_nothing(state: State) -> None:
    assert (state.identity(), state.authority(), state.secrets(), state.server_certificate("aks")) == (None,) * 4
    assert known() == ()
    assert not root().exists()


def test_next_run_reads_same_state(state: State) -> None:
    fill(state)
    later = State("mesh")
    before, after = state.authority(), later.authority()
    assert before
    assert after
    assert later.identity() == state.identity()
    assert after.fingerprint == before.fingerprint
    assert later.secrets() == state.secrets()
    assert later.server_certificate("eks") == state.server_certificate("eks")
    assert known() == ("mesh",)


def test_second_run_changes_no_file(state: State) -> None:
    fill(state)
    before = {file.name: file.read_bytes() for file in state.path.iterdir()}
    identity = state.save_identity(FEDERATION)
    state.ensure_authority(certs.load_profile("ca"), datetime(2031, 1, 1, tzinfo=UTC))
    state.ensure_secrets()
    assert {file.name: file.read_bytes() for file in state.path.iterdir()} == before
    assert state.identity() == identity


@pytest.mark.parametrize("killed_after", [1, 2, 3, 4])
def test_run_continues_after_kill_between_writes(
    state: State, monkeypatch: pytest.MonkeyPatch, killed_after: int
) -> None:
    """The next run keeps existing files and creates the missing ones."""
    written: list[str] = []
    write = PrivateFolder.write

    def dying(folder: PrivateFolder, name: str, content: bytes) -> None:
        if len(written) == killed_after:
            (folder.path / f"{name}.partial").write_bytes(content[: len(content) // 2])
            raise KeyboardInterrupt
        written.append(name)
        write(folder, name, content)

    monkeypatch.setattr(PrivateFolder, "write", dying)
    with pytest.raises(KeyboardInterrupt):
        fill(state)
    monkeypatch.setattr(PrivateFolder, "write", write)
    # Don't compare server certificates, because fill() always issues new ones.
    kept = [name for name in written if not name.startswith("server")]
    before = [(state.path / name).read_bytes() for name in kept]
    with State("mesh").locked():
        fill(State("mesh"))
    assert [(state.path / name).read_bytes() for name in kept] == before
    assert not list(state.path.glob("*.partial"))


def test_id_stays_when_desired_state_changes(state: State) -> None:
    first = state.save_identity(FEDERATION)
    grown = from_arguments(["aks", "eks", "gke"], servers=3)
    values = {"server": {"storage": "20Gi", "list": [1, {"a": None}]}}
    changed = replace(grown, datacenters=(*grown.datacenters[:2], replace(grown.datacenters[2], values=values)))
    second = state.save_identity(changed)
    assert second.id == first.id
    assert State("mesh").identity() == second
    assert second.federation == changed


@pytest.mark.parametrize(
    ("chart", "expected"),
    [
        pytest.param("light", ("light", ""), id="the light chart"),
        pytest.param("/srv/consul", ("hashicorp", "/srv/consul"), id="the folder of the official one"),
    ],
)
def test_old_key_for_chart_is_read(state: State, chart: str, expected: tuple[str, str]) -> None:
    # Early versions of meshkit stored the kind of the chart and its path in one key.
    fill(state)
    held = json.loads((state.path / "federation.json").read_text())
    for key in ("chart_path", "chart_version", "chart_repo", "image_registry"):
        del held[key]
    (state.path / "federation.json").write_text(json.dumps(held | {"chart": chart}))
    identity = State("mesh").identity()
    assert identity is not None
    assert (identity.federation.chart, identity.federation.chart_path) == expected


def test_gateway_options_are_kept(state: State) -> None:
    # JSON has no tuples, so lists must be converted back when the file is read.
    options: dict[str, Any] = {
        "gateway_internal": True,
        "gateway_source_ranges": ("203.0.113.0/24", "2001:db8::/32"),
        "gateway_annotations": {"example.com/team": "mesh"},
        "platform": "eks",
        "load_balancer": "aws-controller",
    }
    federation = described(**options)
    state.save_identity(federation)
    found = state.identity()
    assert found
    assert found.federation == federation
    assert hash(found.federation) == hash(federation)


def test_federations_have_different_secrets(state: State) -> None:
    other = State("other")
    for each in (state, other):
        fill(each)
    ours, theirs = state.secrets(), other.secrets()
    assert ours
    assert theirs
    assert ours.gossip != theirs.gossip
    assert not set(ours.tokens.values()) & set(theirs.tokens.values())
    assert known() == ("mesh", "other")


def test_new_token_does_not_replace_others(state: State) -> None:
    # A new version of meshkit can need another token.
    before = state.ensure_secrets()
    before = replace(before, tokens={name: before.tokens[name] for name in ("bootstrap", "agent")})
    state.save_secrets(before)
    after = state.ensure_secrets()
    assert set(after.tokens) == set(TOKEN_NAMES)
    assert after.gossip == before.gossip
    assert {name: after.tokens[name] for name in before.tokens} == before.tokens


def test_lock_creates_no_federation(state: State) -> None:
    # The state directory is locked before preflight. If preflight fails, no federation must be left.
    with state.locked():
        pass
    assert known() == ()


def test_ca_key_needs_its_passphrase() -> None:
    fill(State("mesh", b"right"))
    assert b"ENCRYPTED" in (root() / "mesh" / "authority.pem").read_bytes()
    assert State("mesh", b"right").authority()
    with pytest.raises(MeshkitError, match="wrong passphrase for the CA key"):
        State("mesh", b"wrong").authority()
    with pytest.raises(MeshkitError, match="the CA key is encrypted"):
        State("mesh").authority()


def test_wrong_passphrase_keeps_ca() -> None:
    fill(State("mesh", b"right"))
    before = (root() / "mesh" / "authority.pem").read_bytes()
    State("mesh", b"wrong").ensure_authority(certs.load_profile("ca"), NOW)
    assert (root() / "mesh" / "authority.pem").read_bytes() == before


LOADS: dict[str, Callable[[State], object]] = {
    "federation.json": lambda s: s.save_identity(FEDERATION),
    "authority.pem": lambda s: s.ensure_authority(certs.load_profile("ca"), NOW),
    "secrets.json": lambda s: s.ensure_secrets(),
}


@pytest.mark.parametrize("name", LOADS)
@pytest.mark.parametrize("content", [b"", b"\xff\xfe", b"{", b"[]", b"null", b'{"id": 5, "tokens": [], "gossip": 1}'])
def test_damaged_file_is_refused_and_kept(state: State, name: str, content: bytes) -> None:
    # If meshkit replaced the damaged file, it would create another CA, other secrets or another ID.
    fill(state)
    (state.path / name).write_bytes(content)
    with pytest.raises(MeshkitError, match="damaged") as caught:
        LOADS[name](State("mesh"))
    assert "backup" in caught.value.hint
    assert (state.path / name).read_bytes() == content


def test_federation_without_primary_is_damaged(state: State) -> None:
    fill(state)
    held = json.loads((state.path / "federation.json").read_text())
    held["datacenters"][0]["primary"] = False
    (state.path / "federation.json").write_text(json.dumps(held))
    with pytest.raises(MeshkitError, match=r"federation\.json is damaged"):
        state.identity()


def test_damaged_server_certificate_is_ignored(state: State) -> None:
    # A damaged server certificate can be replaced, because the state directory contains the CA.
    fill(state)
    aks, eks = state.path / "server-aks.pem", state.path / "server-eks.pem"
    torn = aks.read_text().partition("-----BEGIN PRIVATE")[0] + "".join(
        eks.read_text().partition("-----BEGIN PRIVATE")[1:]
    )
    for content in (torn.encode(), aks.read_bytes()[:-50], b"", b"\xff\xfe"):
        aks.write_bytes(content)
        assert state.server_certificate("aks") is None
    assert state.server_certificate("eks")


def test_server_certificate_has_key(state: State) -> None:
    fill(state)
    found = state.server_certificate("aks")
    assert found
    assert inspect(found[0]).subject == "CN=aks"
    assert found[1].reveal().startswith("-----BEGIN PRIVATE KEY-----\n")


def test_certificate_of_removed_datacenter_is_deleted(state: State) -> None:
    fill(state)
    state.forget_datacenter("eks")
    state.forget_datacenter("eks")
    assert state.server_certificate("eks") is None
    assert state.server_certificate("aks")


def test_removed_federation_gets_new_ca(state: State) -> None:
    # A federation can be removed while its state directory is locked.
    fill(state)
    before = state.authority()
    with state.locked():
        state.remove()
    assert known() == ()
    fill(state)
    after = state.authority()
    assert before
    assert after
    assert before.fingerprint != after.fingerprint


def test_removal_deletes_identity_last(state: State, monkeypatch: pytest.MonkeyPatch) -> None:
    # If the removal is interrupted, `meshkit destroy` can find the federation and continue.
    fill(state)
    unlink = Path.unlink

    def dying(path: Path, *, missing_ok: bool = False) -> None:
        if path.name == "federation.json":
            raise KeyboardInterrupt
        unlink(path, missing_ok=missing_ok)

    monkeypatch.setattr(Path, "unlink", dying)
    with pytest.raises(KeyboardInterrupt):
        state.remove()
    assert [file.name for file in state.path.iterdir()] == ["federation.json"]
    assert known() == ("mesh",)


def test_errors_contain_no_secrets(state: State) -> None:
    fill(state)
    held = json.loads((state.path / "secrets.json").read_text())
    secrets = [held["gossip"], *held["tokens"].values()]
    assert not any(secret in repr(state.secrets()) + repr(vars(state)) for secret in secrets)
    canary = secrets[1][:-1]
    for damaged in (
        json.dumps(held)[:-1],
        json.dumps(held | {"tokens": held["tokens"] | {"agent": canary + ":"}}),
        json.dumps(held | {"gossip": canary}),
    ):
        (state.path / "secrets.json").write_text(damaged)
        with pytest.raises(MeshkitError) as caught:
            state.secrets()
        assert canary not in "".join(traceback.format_exception(caught.value)) + caught.value.hint


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({"MESHKIT_STATE_DIR": "/a", "XDG_STATE_HOME": "/b", "HOME": "/c"}, "/a"),
        ({"XDG_STATE_HOME": "/b", "HOME": "/c"}, "/b/meshkit"),
        ({"HOME": "/c"}, "/c/.local/state/meshkit"),
    ],
    ids=["meshkit's own variable wins", "then XDG's", "then the home folder"],
)
def test_state_directory_follows_environment(
    monkeypatch: pytest.MonkeyPatch, environment: dict[str, str], expected: str
) -> None:
    for name in ("MESHKIT_STATE_DIR", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert root() == Path(expected)
