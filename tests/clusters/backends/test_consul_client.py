"""Test the Consul client against invalid and failing servers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from fakes.servers import DAY, CertificateFiles, api_server, raw_server
from linux_only import needs_linux
from meshkit.base.errors import (
    ElectionError,
    ForbiddenError,
    MeshkitError,
    NotFoundError,
    RejectedError,
    UnreachableError,
)
from meshkit.clusters.backends import consul_transport
from meshkit.clusters.backends.client_protocols import SnapshotTooLargeError
from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.mesh.pki import certs

TOKEN = "canary-of-a-token"
POLICIES = "/v1/acl/policies"
SELF = "/v1/acl/token/self"


@contextmanager
def serving(tmp_path: Path, answers: dict[str, tuple[int, str]]) -> Iterator[ConsulClient]:
    """Return a client of a server with fixed responses."""
    authority = CertificateFiles(tmp_path)
    with api_server(authority.issue("server"), answers) as url:
        client = ConsulClient("aks", urlsplit(url).port or 0, TOKEN, str(authority.certificate))
        yield client
        client.close()


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        pytest.param((403, "ACL not found"), UnreachableError, id="a token that replication has not brought yet"),
        pytest.param((403, "Permission denied"), ForbiddenError, id="a token that may not"),
        pytest.param((500, "No cluster leader"), ElectionError, id="an election"),
        pytest.param((500, "rpc error getting client"), UnreachableError, id="a datacenter that is away"),
        pytest.param((500, "Remote DC has no server currently reachable"), UnreachableError, id="failed servers"),
        pytest.param((500, "Raft leader not found in server lookup mapping"), ElectionError, id="a new leader"),
        pytest.param((500, "Not ready to serve consistent reads"), ElectionError, id="a leader that starts"),
        pytest.param((500, "raft apply failed: leadership lost while committing log"), ElectionError, id="a write"),
        pytest.param((500, "rpc error making call: leadership lost while committing log"), ElectionError, id="relayed"),
        pytest.param((500, "dial tcp <nil>->10.0.0.1:8300: i/o timeout"), UnreachableError, id="a snapshot's dial"),
        pytest.param((500, "failed to copy snapshot in: write tcp 10.0.0.2:1"), UnreachableError, id="its request"),
        pytest.param((500, "failed to decode response: EOF"), UnreachableError, id="its response"),
        pytest.param((429, "rate limit exceeded"), UnreachableError, id="the rate limit of a server"),
        pytest.param((503, "rate limit exceeded"), UnreachableError, id="the rate limit of the leader"),
        pytest.param((500, "rpc error making call: invalid config entry kind: x"), RejectedError, id="a newer kind"),
        pytest.param((500, "boom"), RejectedError, id="an internal error"),
        pytest.param((200, "<html>"), MeshkitError, id="something that is not Consul"),
    ],
)
def test_error_contains_datacenter_and_no_token(
    tmp_path: Path, answer: tuple[int, str], kind: type[MeshkitError]
) -> None:
    with serving(tmp_path, {POLICIES: answer}) as consul, pytest.raises(MeshkitError) as caught:
        consul.policies()
    error = caught.value
    assert error.message.startswith("aks: ")
    assert TOKEN not in f"{error.message}{error.hint}{error.detail}"
    assert isinstance(error, kind)
    assert isinstance(error, ElectionError) == (kind is ElectionError)
    assert kind is not MeshkitError or type(error) is MeshkitError


def test_error_has_one_line(tmp_path: Path) -> None:
    answer = (500, "1 error occurred:\n\t* WAN error: 1/2 nodes reported success\n\n")
    with serving(tmp_path, {POLICIES: answer}) as consul, pytest.raises(RejectedError) as caught:
        consul.policies()
    assert caught.value.message == "aks: consul: 1 error occurred: WAN error: 1/2 nodes reported success"


@pytest.mark.parametrize("answer", [(403, "ACL not found"), (403, "Permission denied"), (404, "")])
def test_unknown_token_is_none(tmp_path: Path, answer: tuple[int, str]) -> None:
    with serving(tmp_path, {SELF: answer}) as consul:
        assert consul.token("other") is None


def test_token_is_not_sent_to_untrusted_server(tmp_path: Path) -> None:
    for name in ("ours", "theirs"):
        (tmp_path / name).mkdir()
    ours, theirs = CertificateFiles(tmp_path / "ours"), CertificateFiles(tmp_path / "theirs")
    with api_server(theirs.issue("server"), {POLICIES: (200, "[]")}) as url:
        consul = ConsulClient("aks", urlsplit(url).port or 0, TOKEN, str(ours.certificate))
        with pytest.raises(UnreachableError):
            consul.policies()
        consul.close()


def test_expired_certificate_can_be_replaced(tmp_path: Path) -> None:
    """The client accepts an expired server certificate if the trusted CA issued it."""
    authority = CertificateFiles(tmp_path)
    expired = authority.issue("server", ends_in=-DAY)
    with api_server(expired, {"/v1/agent/reload": (200, "")}) as url:
        consul = ConsulClient("aks", urlsplit(url).port or 0, TOKEN, str(authority.certificate))
        consul.reload()
        assert certs.inspect(consul.certificate()) == certs.inspect(expired[0].read_text())
        consul.close()


def test_request_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(consul_transport, "TIMEOUT_S", (0.05, 0.05))
    authority = CertificateFiles(tmp_path)
    with raw_server(b"") as url:
        consul = ConsulClient("aks", urlsplit(url).port or 0, TOKEN, str(authority.certificate))
        with pytest.raises(UnreachableError, match="did not respond"):
            consul.leader()
        consul.close()


@pytest.mark.parametrize("address", ["consul.example.com", "https://consul.example.com:8501", "127.0.0.1:1"])
def test_consul_environment_variables_are_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    monkeypatch.setenv("CONSUL_HTTP_ADDR", address)
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "other")
    monkeypatch.setenv("CONSUL_HTTP_SSL_VERIFY", "false")
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    with serving(tmp_path, {"/v1/status/leader": (200, '"10.0.0.1:8300"')}) as consul:
        assert consul.leader() == "10.0.0.1:8300"


@pytest.mark.parametrize(
    ("answer", "done"),
    [
        pytest.param("true", True, id="written"),
        pytest.param("{}", True, id="deleted without check-and-set"),
        pytest.param("false", False, id="a lost race"),
    ],
)
def test_check_and_set_returns_false_after_conflict(tmp_path: Path, answer: str, done: bool) -> None:  # noqa: FBT001 - a row
    # For conflicts, Consul returns status 200 with a body that is not true.
    with serving(tmp_path, {"/v1/config": (200, answer), "/v1/config/service-intentions/api": (200, answer)}) as consul:
        assert consul.write_config_entry({"Kind": "service-intentions", "Name": "api"}, cas=7) is done
        assert consul.delete_config_entry("service-intentions", "api", cas=7) is done


def test_snapshot_is_returned_or_raises(tmp_path: Path) -> None:
    with serving(tmp_path, {"/v1/snapshot": (200, "content")}) as consul:
        assert consul.snapshot() == b"content"
        consul.restore_snapshot(b"\xff")
    with serving(tmp_path, {"/v1/snapshot": (403, "Permission denied")}) as consul, pytest.raises(ForbiddenError):
        consul.snapshot()


@pytest.mark.parametrize(
    "size", [1, pytest.param(32 << 20, marks=needs_linux("data before a reset"), id="still sending")]
)
def test_snapshot_above_limit_names_setting(tmp_path: Path, size: int) -> None:
    with serving(tmp_path, {"/v1/snapshot": (413, "")}) as consul, pytest.raises(SnapshotTooLargeError) as raised:
        consul.restore_snapshot(bytes(size))
    assert f"limits.http_max_request_body_size to {size}" in raised.value.hint


def test_policy_rules_reads_only_requested_policies(tmp_path: Path) -> None:
    policies = '[{"ID": "1", "Name": "ours"}, {"ID": "2", "Name": "theirs"}]'
    rules = '{"ID": "1", "Name": "ours", "Rules": "acl = \\"read\\"\\n"}'
    with serving(tmp_path, {POLICIES: (200, policies), "/v1/acl/policy/1": (200, rules)}) as consul:
        assert consul.policy_rules({"ours", "missing"}) == {"ours": 'acl = "read"\n'}


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        pytest.param((404, "no such path"), NotFoundError, id="404"),
        pytest.param((400, "Bad request"), RejectedError, id="400"),
        pytest.param((301, "/ui/"), MeshkitError, id="a redirect"),
    ],
)
@pytest.mark.parametrize(
    ("path", "method", "arguments"),
    [
        ("/v1/status/leader", "leader", ()),
        ("/v1/config/mesh", "config_entries", ("mesh",)),
        ("/v1/health/service/web", "health", ("web", "aks")),
        ("/v1/operator/keyring", "install_gossip_key", ("key",)),
        ("/v1/agent/reload", "reload", ()),
    ],
)
def test_failed_request_returns_no_value(tmp_path, answer, kind, path, method, arguments) -> None:  # noqa: PLR0913, PLR0917 - two tables
    with serving(tmp_path, {path: answer}) as consul, pytest.raises(MeshkitError) as caught:
        getattr(consul, method)(*arguments)
    assert type(caught.value) is kind


@pytest.mark.parametrize(
    ("path", "call"),
    [
        ("/v1/config/service-intentions/", lambda consul, name: consul.delete_config_entry("service-intentions", name)),
        ("/v1/config/mesh/", lambda consul, name: consul.delete_config_entry("mesh", name, cas=7)),
        ("/v1/health/connect/", lambda consul, name: consul.health(name, "aks", proxies=True)),
        ("/v1/discovery-chain/", lambda consul, name: consul.discovery_chain(name, "aks")),
        ("/v1/agent/connect/ca/leaf/", ConsulClient.leaf),
    ],
)
def test_name_in_path_is_escaped_once(tmp_path, path, call) -> None:
    with serving(tmp_path, {f"{path}%2A%20%3F": (200, "true")}) as consul:
        assert call(consul, "* ?") is True


@pytest.mark.filterwarnings("error")  # pyproject.toml ignores the library's warnings
def test_client_emits_no_warning(tmp_path: Path) -> None:
    with serving(tmp_path, {"/v1/acl/replication": (200, '{"Enabled": true}')}) as consul:
        assert consul.acl_replication() == {"Enabled": True}
