"""Test which servers on the loopback interface get the private headers of a trace, and compare that with curl.

Test the HTTP/1.1 requests of the trace's program against servers on the loopback interface.
"""

from __future__ import annotations

import datetime as dt
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from http.server import BaseHTTPRequestHandler
from types import SimpleNamespace

import pytest

from fakes.servers import CertificateFiles, serve_https
from linux_only import require_programs
from meshkit.diagnosis.trace.plain import request_headers
from meshkit.diagnosis.trace.plain.collect import experiments, first_request
from meshkit.diagnosis.trace.plain.collect.source_access import PROGRAM, Agent
from meshkit.diagnosis.trace.plain.plain_arguments import Target, TraceOptions, parse_target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod import request_exchange, trace_messages, trace_program
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Request
from probes import responders

HEADERS = (("Authorization", "Bearer canary"), ("X-Pin", "canary"), ("Accept", "text/plain"))
POD = {
    "metadata": {"name": "web", "namespace": "shop"},
    "spec": {"nodeName": "node", "containers": [{"name": "main"}]},
    "status": {"podIP": "10.0.0.1"},
}


class LocalAgent(Agent):
    """Runs the tasks in this process, without pauses."""

    def __init__(self):
        pass

    def run(self, tasks, pauses_s=()):  # noqa: ARG002
        return [trace_program.RUNNERS[type(task).__name__](task) for task in tasks]


def create_handler(seen, location=""):
    """Return a server that needs a login or redirects, and appends the headers of each request to ``seen``."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append(str(self.headers))
            status = 200 if self.headers["Authorization"] else 401
            self.send_response(302 if location else status)
            self.send_header("Location", location)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    return Handler


def trace(first, ca="", guessed=""):
    """Send all requests of a trace to the loopback address, and return the evidence."""
    agent = LocalAgent()

    def begin(target):
        options = TraceOptions(headers=HEADERS, ca=ca, timeout_s=30)
        evidence = PlainEvidence("path", "eks", POD, target, options, "stand-in", addresses=["127.0.0.1"])
        evidence.scheme = target.scheme or guessed
        evidence.headers = request_headers.choose_for(target, first, HEADERS)
        first_request.send_first(evidence, agent)
        return evidence

    evidence = first_request.follow_redirects(begin(first), begin)
    experiments.measure(evidence, agent, SimpleNamespace(around=nullcontext))
    return evidence


def run_curl(url, ca_file):
    require_programs("curl")
    options = [word for name, value in HEADERS for word in ("--header", f"{name}: {value}")]
    options += ["--cacert", ca_file] if ca_file else []
    subprocess.run(["curl", "--disable", "--silent", "--noproxy", "*", "--location", *options, url], check=False)


@pytest.mark.parametrize(
    ("certificate", "trusted", "verdict", "code"),
    [
        pytest.param({}, "ca", "healthy", None, id="valid"),
        pytest.param({}, "", "unknown", "tls_untrusted", id="unknown CA"),
        pytest.param({}, "other", "broken", "tls_untrusted", id="other CA"),
        pytest.param({"address": "127.0.0.2"}, "ca", "broken", "tls_name_mismatch", id="wrong name"),
        pytest.param({"ends_in": -dt.timedelta(1)}, "ca", "broken", "tls_certificate_expired", id="expired"),
    ],
)
def test_private_headers_reach_same_servers_as_with_curl(tmp_path, certificate, trusted, verdict, code):
    is_sent = verdict == "healthy"
    authorities = {name: CertificateFiles(tmp_path, name) for name in ("ca", "other")}
    ca_file = authorities[trusted].certificate if trusted else None
    files = authorities["ca"].issue("server", **{"ends_in": dt.timedelta(30), **certificate})
    seen = []
    with serve_https(create_handler(seen), files) as url:
        run_curl(url, ca_file)
        assert bool(seen) == is_sent
        seen.clear()
        found = diagnose(trace(parse_target(url), ca_file.read_text() if ca_file else ""))
    assert {each.count("canary") for each in seen} == {2 if is_sent else 0}
    assert all("text/plain" in each for each in seen)
    assert found.verdict == verdict
    assert next((each.code for each in (found.cause, *found.other_findings) if each), None) == code
    assert ("--header" in dict(found.unavailable)) != is_sent


def test_each_connection_is_verified(tmp_path):
    authority = CertificateFiles(tmp_path)
    seen = []
    with serve_https(create_handler([]), authority.issue("server")) as url:
        request = trace(parse_target(url), authority.certificate.read_text()).request
        assert request_exchange.send(replace(request, host="")).withheld == trace_messages.NO_NAME
    with serve_https(create_handler(seen), CertificateFiles(tmp_path, "other").issue("server")) as url:
        attempt = request_exchange.send(replace(request, port=parse_target(url).port))
    assert (attempt.status, bool(attempt.withheld)) == (401, True)
    assert "canary" not in seen[0]


def serve_plain(seen):
    def answer(connection):
        seen.append(connection.recv(65_536))
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    return responders.tcp(answer)


@pytest.mark.parametrize(("scheme", "is_sent"), [("http", True), ("https", False), ("", False)])
def test_private_headers_go_without_tls_only_if_none_was_expected(scheme, is_sent):
    seen = []
    with serve_plain(seen) as port:
        trace(Target("127.0.0.1", port, scheme), guessed="https")
    assert {b"canary" in each for each in seen if each.startswith(b"GET")} == {is_sent}


def test_redirect_from_https_to_http_gets_no_private_header(tmp_path):
    authority = CertificateFiles(tmp_path)
    seen = []
    with (
        serve_plain(seen) as port,
        serve_https(create_handler([], f"http://127.0.0.1:{port}/"), authority.issue("server")) as url,
    ):
        trace(parse_target(url), authority.certificate.read_text())
    assert {b"canary" in each for each in seen} == {False}


OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
HELLO = OK + b"Content-Length: 5\r\n\r\nhello"


def create_request(port: int, **fields) -> Request:
    return Request("127.0.0.1", port, **{"scheme": "http", "authority": "shop", "timeout_s": 30, **fields})


def send(response: bytes, *, stays: bool = True, **fields) -> Attempt:
    with responders.tcp(responders.http(response, stays=stays)) as port:
        return request_exchange.send(create_request(port, **fields))


@pytest.fixture(scope="module")
def program() -> Iterator[subprocess.Popen[bytes]]:
    """Start the packed program, which can import nothing but its archive and the standard library."""
    if sys.platform != "linux":
        pytest.skip("the program's loader needs Linux")
    _, *arguments = PROGRAM.create_loader_command("meshkit-test-http1")
    with subprocess.Popen([sys.executable, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdin.write(PROGRAM.archive)
        yield process


BROKEN = {
    "chunk cut after an empty line": (CHUNKED + b"10\r\nhello\r\n\r\n", "body: closed"),
    "no end of the trailers": (CHUNKED + b"5\r\nhello\r\n0\r\n", "body: closed"),
    "invalid chunk size": (CHUNKED + b"zz\r\nhello\r\n0\r\n\r\n", "invalid HTTP response: invalid chunk size"),
    "invalid length": (OK + b"Content-Length: 5x\r\n\r\nhello", "invalid HTTP response: invalid content-length"),
    "conflicting lengths": (
        OK + b"Content-Length: 5\r\nContent-Length: 6\r\n\r\nhello",
        "invalid HTTP response: conflicting values of content-length",
    ),
    "header without a colon": (OK + b"canary\r\n\r\nhello", "invalid HTTP response: a header has no colon"),
}


@pytest.mark.parametrize("name", BROKEN)
def test_program_reports_broken_response_as_failure(program: subprocess.Popen[bytes], name: str) -> None:
    response, text = BROKEN[name]
    with responders.tcp(responders.http(response, stays=False)) as port:
        program.stdin.write(json.dumps([("Request", vars(create_request(port)), 0)]).encode() + b"\n")
        program.stdin.flush()
        line = program.stdout.readline()
    attempt = Attempt(**json.loads(line)[0])
    assert not attempt.ok
    assert (str(attempt), attempt.stage, attempt.status, attempt.is_answer) == (text, "body", 200, True)
    assert b"canary" not in line


def test_invalid_chunk_size_fails_before_its_line_ends() -> None:
    assert not send(CHUNKED + b"hello").ok


@pytest.mark.parametrize(
    ("response", "stays"),
    [
        pytest.param(HELLO, True, id="length"),
        pytest.param(OK + b"Content-Length: 5, 5\r\n\r\nhello", True, id="listed length"),
        pytest.param(CHUNKED + b"5\r\nhello\r\n0\r\nA: b\r\n\r\n", False, id="chunks"),
        pytest.param(b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + HELLO, True, id="interim response"),
        pytest.param(b"HTTP/1.0 200 OK\n\nhello", False, id="until the connection ends"),
        pytest.param(CHUNKED + b"5\r\nhello\r\n", True, id="stream of chunks that pauses"),
        pytest.param(OK + b"\r\nhello", True, id="stream without a length that pauses"),
    ],
)
def test_valid_response_succeeds(response: bytes, *, stays: bool) -> None:
    attempt = send(response, stays=stays)
    assert (attempt.ok, attempt.status, attempt.received) == (True, 200, 5)


@pytest.mark.parametrize(("stays", "error"), [(True, trace_messages.TIMEOUT), (False, trace_messages.CLOSED)])
def test_short_body_fails_with_its_size(error: str, *, stays: bool) -> None:
    attempt = send(HELLO[:-2], stays=stays, timeout_s=1 if stays else 30)
    assert (attempt.stage, attempt.error, attempt.received) == ("body", error, 3)


def test_download_stops_at_limit() -> None:
    assert send(OK + b"Content-Length: 999\r\n\r\nhello", max_bytes=5).ok


def test_headers_of_final_response_are_recorded() -> None:
    head = b"HTTP/1.1 302 Found\r\nLocation: /a\r\nSet-Cookie: a\r\nX-Kong-Upstream-Latency: 1\r\nContent-Length: 0"
    attempt = send(b"HTTP/1.1 100 Continue\r\n\r\n" + head + b"\r\n\r\n")
    assert (attempt.location, attempt.sets_cookie, attempt.is_relayed) == ("/a", True, True)
    assert attempt.head_bytes == len(head)


@pytest.mark.parametrize(
    ("rest", "marker", "needs_login"),
    [
        (b"Content-Length: 19\r\n\r\nRBAC: access denied", trace_messages.MESH_DENIED, False),
        (
            b"Transfer-Encoding: chunked\r\n\r\n5\r\nRBAC:\r\ne\r\n access denied\r\n0\r\n\r\n",
            trace_messages.MESH_DENIED,
            False,
        ),
        (b"WWW-Authenticate: Basic\r\nContent-Length: 0\r\n\r\n", "", True),
    ],
)
def test_known_pages_are_recognized(rest: bytes, marker: str, *, needs_login: bool) -> None:
    attempt = send(b"HTTP/1.1 403 Forbidden\r\n" + rest)
    assert (attempt.marker, attempt.needs_login) == (marker, needs_login)


@pytest.mark.parametrize(
    ("response", "protocol", "marker"),
    [(b"SSH-2.0-OpenSSH_9.2\r\n", "ssh", ""), (b"\x15\x03\x01\x00\x02\x02\x46", "", trace_messages.WANTS_TLS)],
)
def test_other_protocol_is_not_invalid_http(response: bytes, protocol: str, marker: str) -> None:
    attempt = send(response)
    assert (attempt.stage, attempt.error, attempt.received) == ("response", trace_messages.NOT_HTTP, len(response))
    assert (attempt.protocol, attempt.marker) == (protocol, marker)


@pytest.mark.parametrize(
    ("response", "status"),
    [(b"HTTP/1.1 407 Login\r\nContent-Length: 9\r\n\r\n", 407), (b"SSH-2.0-a\r\n", 0), (OK + b"no colon\r\n\r\n", 0)],
)
def test_tunnel_fails_without_valid_consent(response: bytes, status: int) -> None:
    attempt = send(response, scheme="https", is_proxied=True)
    assert (attempt.stage, attempt.error, attempt.status) == ("tunnel", f"status {status}", status)


def test_tunnel_continues_with_tls() -> None:
    assert send(OK + b"\r\n", stays=False, scheme="https", host="shop", is_proxied=True).stage == "tls"


def test_idle_connection_carries_second_request() -> None:
    def serve(connection: socket.socket) -> None:
        while responders.read_head(connection):
            connection.sendall(CHUNKED + b"5\r\nhello\r\n0\r\n\r\n")

    with responders.tcp(serve) as port:
        attempt = request_exchange.send(create_request(port, idle_s=0.01))
    assert (attempt.ok, attempt.stage) == (True, "idle")
