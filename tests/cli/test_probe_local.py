"""Test probes from this machine without a federation or a kubeconfig."""

from __future__ import annotations

import csv
import io
from itertools import chain, repeat
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest

from cli.conftest import Meshkit
from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_dns import answers, server

FINE = b"HTTP/1.1 204 Fine\r\n\r\n"
PACE = ("--count", "3", "--interval", "10ms", "--timeout", "1m")


def test_redirect_is_an_answer(meshkit: Meshkit) -> None:
    with responders.tcp(responders.http(b"HTTP/1.1 302 Found\r\nLocation: /a\r\nContent-Length: 0\r\n\r\n")) as port:
        url = f"http://127.0.0.1:{port}/"
        result = meshkit("probe", "run", "local", url, "--count", "1", "--timeout", "1m")
    assert result.code == 1, result.err
    assert "more than 10 redirects" in result.out
    assert "unreachable" not in result.out
    assert f"{url}/{url}" not in result.out


def test_international_name_is_probed(meshkit: Meshkit) -> None:
    with responders.tcp(responders.http(b"HTTP/1.1 204 Fine\r\n\r\n")) as port:
        where = ("--to", f"bücher.test:{port}", "--mechanism", "http", "--target", "connect_host=127.0.0.1")
        result = meshkit("probe", "run", "--from", "local", *where, "--count", "1", "--timeout", "1m")
    assert result.code == 0, result.err


@pytest.mark.parametrize(
    ("name", "is_trusted", "reply", "reason"),
    [
        ("other.example", True, FINE, "tls_wrong_name"),
        ("127.0.0.1", False, FINE, "tls_untrusted"),
        ("127.0.0.1", True, b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n", "http_status"),
    ],
)
def test_failures_count_although_certificate_is_new(  # noqa: PLR0913 - fixtures and a table's columns
    meshkit: Meshkit, tmp_path: Path, *, name: str, is_trusted: bool, reply: bytes, reason: str
) -> None:
    authority = Authority()
    roots = (authority if is_trusted else Authority("other CA")).root
    with responders.tls(server_context(authority.leaf([name]), tmp_path), responders.http(reply)) as port:
        run = ("probe", "run", "local", f"https://127.0.0.1:{port}/", "--target", f"roots={roots}", *PACE)
        result = meshkit(*run, "--expect", "certificate > 33%")
        only_dates = meshkit(*run, "--expect", "certificate > 33%, loss<=100%")
    assert (result.code, only_dates.code) == (1, 0), result.err
    assert f"3 of 3 {reason}" in result.out
    assert result.out.splitlines()[-1] == "3 probes failed, which no expectation allows"
    assert "✘" not in only_dates.out


def test_first_dns_answer_must_be_right_too(meshkit: Meshkit) -> None:
    replies = chain([answers("A 192.0.2.99")], repeat(answers("A 192.0.2.1")))

    def reply(*arguments: Any) -> None:
        next(replies)(*arguments)

    with server(reply) as port:
        url = f"dns://127.0.0.1:{port}/shop.example"
        result = meshkit("probe", "run", "local", url, *PACE, "--expect", "resolves to 192.0.2.1")
    assert result.code == 1, result.err
    assert "dns_answer 1 of 3: resolves to 192.0.2.99" in result.out


def test_junit_has_case_for_series_without_expectation(meshkit: Meshkit) -> None:
    result = meshkit("probe", "run", "local", f"127.0.0.1:{responders.closed_port()}", *PACE, "-o", "junit")
    (failure,) = ET.fromstring(result.out).iter("failure")  # noqa: S314 - meshkit's own output
    assert result.code == 1
    assert failure.attrib["message"].startswith("refused 3 of 3")


def test_csv_on_stdout_has_intact_last_field(meshkit: Meshkit) -> None:
    with responders.tcp(responders.http(FINE)) as port:
        result = meshkit("probe", "run", "local", f"http://127.0.0.1:{port}/", *PACE, "-o", "csv")
    assert {(row["fault"], row["unmet"]) for row in csv.DictReader(io.StringIO(result.out))} == {("", "")}


def test_datacenter_needs_federation(meshkit: Meshkit) -> None:
    assert meshkit("probe", "run", "local", "eks").code == 2
