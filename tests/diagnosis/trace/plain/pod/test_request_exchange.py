"""Test which servers on the loopback interface get the private headers of a trace, and compare that with curl."""

from __future__ import annotations

import datetime as dt
import subprocess
from contextlib import nullcontext
from dataclasses import replace
from http.server import BaseHTTPRequestHandler
from types import SimpleNamespace

import pytest

from fakes.servers import CertificateFiles, serve_https
from linux_only import require_programs
from meshkit.diagnosis.trace.plain import request_headers
from meshkit.diagnosis.trace.plain.collect import experiments, first_request
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.plain_arguments import Target, TraceOptions, parse_target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod import request_exchange, trace_messages, trace_program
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
