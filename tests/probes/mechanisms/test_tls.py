"""Test TLS probes."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from linux_only import needs_linux
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.authority import HOUR, Authority, server_context
from probes.once import CLOCK, observe, patience_s

SPIFFE = "spiffe://b6fc.consul/ns/default/dc/eks/svc/web"
DAY = timedelta(days=1)


@pytest.fixture(scope="module")
def ca() -> Authority:
    return Authority()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_handshake_has_phase_round_trip_and_certificate(ca: Authority, tmp_path: Path, version: ssl.TLSVersion) -> None:
    context = server_context(ca.leaf(spiffe=SPIFFE), tmp_path)
    context.minimum_version = context.maximum_version = version
    context.set_alpn_protocols(["h2"])
    with responders.tls(context, responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, alpn=("http/1.1", "h2"), roots=ca.root))
    assert sample.ok, sample
    assert set(sample.phases) == {"connect", "tls"}
    assert sample.rtt_source == CLOCK
    assert sample.rtt_s is not None
    assert 0 < sample.rtt_s < sample.total_s
    assert 0 < sample.handshake_work_s < sample.phases["tls"]
    assert sample.certificate == pytest.approx((time.time() - 3600, time.time() + 3 * 3600), abs=60)


def test_validity_is_that_of_first_certificate_to_expire(ca: Authority, tmp_path: Path) -> None:
    context = server_context(ca.leaf(end=10 * DAY), tmp_path)
    with responders.tls(context, responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, roots=ca.root))
    assert sample.ok
    assert sample.certificate is not None
    assert sample.certificate[1] == pytest.approx(time.time() + 86400, abs=60)  # the root certificate's


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("leaf", "reason"),
    [
        pytest.param({"begin": -2 * DAY, "end": -DAY}, "tls_expired", id="expired"),
        pytest.param({"begin": DAY, "end": 2 * DAY}, "tls_not_yet_valid", id="not valid yet"),
        pytest.param({"names": ("other.example",)}, "tls_wrong_name", id="for another name"),
        pytest.param({"names": ()}, "tls_wrong_name", id="for no name"),
    ],
)
def test_invalid_certificate_has_reason_and_validity(
    ca: Authority, tmp_path: Path, version: ssl.TLSVersion, leaf: dict[str, Any], reason: str
) -> None:
    context = server_context(ca.leaf(**leaf), tmp_path)
    context.minimum_version = context.maximum_version = version
    with responders.tls(context, responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, server_name="localhost", roots=ca.root))
    assert sample.reason == reason, sample
    assert sample.detail
    assert set(sample.phases) == {"connect"}
    end = leaf.get("end", 3 * HOUR)
    assert sample.certificate is not None
    assert sample.certificate[1] == pytest.approx(time.time() + end.total_seconds(), abs=60)


def test_address_missing_in_certificate_is_wrong_name(ca: Authority, tmp_path: Path) -> None:
    with responders.tls(server_context(ca.leaf(("localhost",)), tmp_path), responders.stay) as port:
        assert observe(TlsTarget("127.0.0.1", port, roots=ca.root)).reason == "tls_wrong_name"


@pytest.mark.parametrize("roots", ["", Authority("another CA").root], ids=["the system's roots", "another CA's"])
def test_unknown_ca_is_untrusted(ca: Authority, tmp_path: Path, roots: str) -> None:
    with responders.tls(server_context(ca.leaf(), tmp_path), responders.stay) as port:
        assert observe(TlsTarget("127.0.0.1", port, roots=roots)).reason == "tls_untrusted"


def test_invalid_roots_are_untrusted() -> None:
    sample = observe(TlsTarget("127.0.0.1", responders.closed_port(), roots="rubbish"))
    assert (sample.reason, dict(sample.phases)) == ("tls_untrusted", {})


def test_verify_none_accepts_any_certificate(ca: Authority, tmp_path: Path) -> None:
    leaf = ca.leaf(("other.example",), begin=-2 * DAY, end=-DAY)
    with responders.tls(server_context(leaf, tmp_path), responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, verify="none"))
    assert sample.ok
    assert sample.certificate is not None
    assert sample.certificate[1] < time.time()


@pytest.mark.parametrize("expected", ["", SPIFFE, "/ns/default/dc/eks/svc/web"])
@needs_linux("keys in memory")
def test_verify_mesh_checks_spiffe_id(ca: Authority, tmp_path: Path, expected: str) -> None:
    resources = ProbeResources(identities={"api": ca.identity("spiffe://b6fc.consul/ns/default/dc/aks/svc/api")})
    context = server_context(ca.leaf((), spiffe=SPIFFE), tmp_path, clients=ca.root)
    with responders.tls(context, responders.stay) as port:
        target = TlsTarget("127.0.0.1", port, server_name="web", verify="mesh", identity="api", spiffe=expected)
        sample = observe(target, resources=resources)
    resources.close()
    assert sample.ok, sample


@pytest.mark.parametrize(
    ("presented", "expected"),
    [
        pytest.param(SPIFFE, "spiffe://b6fc.consul/ns/default/dc/eks/svc/db", id="another service"),
        pytest.param(SPIFFE, "spiffe://other.consul/ns/default/dc/eks/svc/web", id="another trust domain"),
        pytest.param(SPIFFE, "/ns/default/dc/eks/svc/we", id="only the beginning of the path"),
        pytest.param("https://example.com/ns", "/ns", id="a URI that is not a SPIFFE ID"),
        pytest.param("", "", id="none at all"),
    ],
)
def test_other_spiffe_id_is_wrong_identity(ca: Authority, tmp_path: Path, presented: str, expected: str) -> None:
    with responders.tls(server_context(ca.leaf(("web",), spiffe=presented), tmp_path), responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, verify="mesh", roots=ca.root, spiffe=expected))
    assert (sample.reason, set(sample.phases)) == ("tls_wrong_identity", {"connect", "tls"})


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize("greeting", ["", "GET / HTTP/1.1\r\n\r\n"])
def test_missing_client_certificate_causes_alert(
    ca: Authority, tmp_path: Path, version: ssl.TLSVersion, greeting: str
) -> None:
    context = server_context(ca.leaf(), tmp_path, clients=ca.root)
    context.minimum_version = context.maximum_version = version
    with responders.tls(context, responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, roots=ca.root, greeting=greeting, linger_s=3.0))
    expected = "certificate_required" if version == ssl.TLSVersion.TLSv1_3 else "handshake_failure"
    assert (sample.reason, sample.detail) == ("tls_alert", f"the target sent the alert {expected}")


@needs_linux("keys in memory")
def test_certificate_of_other_mesh_causes_alert(ca: Authority, tmp_path: Path) -> None:
    resources = ProbeResources(identities={"api": Authority("another CA").identity(SPIFFE)})
    context = server_context(ca.leaf(), tmp_path, clients=ca.root)
    with responders.tls(context, responders.stay) as port:
        sample = observe(TlsTarget("127.0.0.1", port, roots=ca.root, identity="api", linger_s=3.0), resources=resources)
    resources.close()
    assert (sample.reason, sample.detail) == ("tls_alert", "the target sent the alert unknown_ca")


def test_server_without_offered_protocol_is_tls_alpn(ca: Authority, tmp_path: Path) -> None:
    with responders.tls(server_context(ca.leaf(), tmp_path), responders.stay) as port:
        assert observe(TlsTarget("127.0.0.1", port, roots=ca.root, alpn=("h2",))).reason == "tls_alpn"


def _plain(connection: socket.socket) -> None:
    connection.sendall(b"220 mail.example ESMTP ready\r\n")
    responders.stay(connection)


def _close(connection: socket.socket) -> None:
    connection.recv(65536)  # unread bytes would cause a reset, and OpenSSL 3.5 sends a longer ClientHello


def _reset(connection: socket.socket) -> None:
    connection.recv(1)
    responders.reset(connection)


@pytest.mark.parametrize(
    ("serve", "reason"),
    [
        pytest.param(_plain, "tls_garbage", id="speaks something else"),
        pytest.param(responders.stay, "timeout_tls", id="silent after accepting"),
        pytest.param(_close, "closed", id="closes in the handshake"),
        pytest.param(_reset, "reset", id="resets in the handshake"),
    ],
)
def test_faults_have_reasons_without_tls_phase(serve: Callable[[socket.socket], None], reason: str) -> None:
    with responders.tcp(serve) as port:
        # Loading the system's CAs could take all of a short timeout.
        sample = observe(TlsTarget("127.0.0.1", port, verify="none"), timeout_s=patience_s(reason))
    assert (sample.reason, set(sample.phases)) == (reason, {"connect"})
    assert sample.rtt_s is not None
    assert sample.rtt_s > 0


def _deny(connection: socket.socket) -> None:
    connection.recv(1024)
    connection.sendall(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 19\r\n\r\nRBAC: access denied")
    responders.stay(connection)


def _serve(connection: socket.socket) -> None:
    connection.recv(1024)
    connection.sendall(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")
    responders.stay(connection)


@pytest.mark.parametrize(
    ("serve", "verify", "reason"),
    [
        pytest.param(_close, "mesh", "denied", id="closes after the first bytes, in the mesh"),
        pytest.param(_reset, "mesh", "denied", id="resets after the first bytes, in the mesh"),
        pytest.param(_close, "none", "closed", id="closes elsewhere"),
        pytest.param(_reset, "none", "reset", id="resets elsewhere"),
        pytest.param(_deny, "mesh", "denied", id="answers with Envoy's refusal"),
        pytest.param(_serve, "mesh", "ok", id="answers"),
        pytest.param(responders.stay, "mesh", "ok", id="stays silent"),
    ],
)
def test_answer_to_greeting_shows_whether_mesh_denies(
    ca: Authority, tmp_path: Path, serve: Callable[[socket.socket], None], verify: str, reason: str
) -> None:
    with responders.tls(server_context(ca.leaf(spiffe=SPIFFE), tmp_path), serve) as port:
        greeting = "GET / HTTP/1.1\r\nHost: web\r\n\r\n"
        target = TlsTarget("127.0.0.1", port, verify=verify, roots=ca.root, greeting=greeting, linger_s=0.3)
        sample = observe(target)
    assert (sample.reason, set(sample.phases)) == (reason, {"connect", "tls"}), sample.detail


def test_deadline_ends_linger_time(ca: Authority, tmp_path: Path) -> None:
    with responders.tls(server_context(ca.leaf(), tmp_path), responders.stay) as port:
        begin = time.monotonic()
        sample = observe(TlsTarget("127.0.0.1", port, roots=ca.root, linger_s=30.0), timeout_s=2.0)
    assert sample.ok
    assert time.monotonic() - begin < 20.0


@pytest.mark.parametrize("name", [".example", "a" * 300, "a\0b"])
def test_invalid_server_name_is_wrong_name(ca: Authority, tmp_path: Path, name: str) -> None:
    with responders.tls(server_context(ca.leaf(), tmp_path), responders.stay) as port:
        assert observe(TlsTarget("127.0.0.1", port, roots=ca.root, server_name=name)).reason == "tls_wrong_name"


@pytest.mark.parametrize("values", [{"verify": "yes"}, {"spiffe": "web"}])
def test_target_rejects_invalid_values(values: dict[str, str]) -> None:
    with pytest.raises(ValueError, match=next(iter(values))):
        TlsTarget("127.0.0.1", 443, **values)
