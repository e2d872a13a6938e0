"""Test the arguments, options and proxy variables of a trace."""

from __future__ import annotations

import pytest

from fakes.servers import CertificateFiles
from meshkit.api.traces.trace_options import parse_options
from meshkit.base.errors import UsageError
from meshkit.diagnosis.trace.plain.collect.source_access import Proxy, find_proxy
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target
from meshkit.diagnosis.trace.trace_arguments import parse_arguments, parse_plain_source

ARN = "arn:aws:eks:eu-west-1:1:cluster/prod"


def parse_destination(text):
    return parse_arguments("caller", text).get_plain()[1]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("HTTPS://Shop.Example/ä?a=b#c", Target("shop.example", 443, "https", "/%C3%A4?a=b")),
        ("bücher.example.:5432", Target("xn--bcher-kva.example.", 5432)),
        ("tcp://[fd00::1]:22", Target("fd00::1", 22, "tcp")),
        (f"{ARN}/shop/backend:http", ObjectName(ARN, "shop", "backend", "http")),
    ],
)
def test_destination_is_parsed(text, expected):
    assert parse_destination(text) == expected


def test_context_of_source_can_contain_slashes():
    assert parse_plain_source(f"{ARN}/shop/web") == ObjectName(ARN, "shop", "web")


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            "db.example.org",
            "a:0",
            "a:65536",
            "a:X",
            "a..b:80",
            "10.0.0.256:80",
            "amqp://a:53",
            "postgres://a?sslmode=requir",
            "tcp://a",
            "http://[",
        ),
        *("http://u:canary@a", "http://a/\r\nX: canary", "a/b/c:99999", "a:0/canary", "http://a/" + "x" * 3000),
    ],
    ids=lambda text: text[:20],
)
def test_invalid_destination_is_rejected_without_quoting_it(text):
    with pytest.raises(UsageError, match="invalid destination") as raised:
        parse_destination(text)
    assert "canary" not in raised.value.text


def test_query_is_not_shown():
    assert str(parse_destination("https://a/b?token=canary")) == "https://a/b"


@pytest.mark.parametrize(
    "options",
    [
        *({"via": "ssh"}, {"image": "a b"}, {"connections": 1001}, {"idle": "5"}, {"timeout": 0}, {"path": "x"}),
        *({"via": "objects", "watch": "1h"}, {"ca_file": "/dev/zero"}, {"ca_file": "/dev/null"}, {"ca_file": "/"}),
    ],
)
def test_invalid_option_is_rejected(options):
    with pytest.raises(UsageError, match="--"):
        parse_options(**options)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_ca_file_yields_only_certificates(tmp_path, encoding):
    certificate, key = (file.read_text() for file in CertificateFiles(tmp_path).issue("a"))
    (tmp_path / "both").write_text(f"# Zürich\n{certificate}{key}", encoding, newline="\r\n")
    assert parse_options(ca_file=tmp_path / "both").ca == certificate


@pytest.mark.parametrize(
    ("host", "exceptions", "is_used"),
    [
        ("a.svc", "b, .svc", False),
        ("a.svc", "*.svc:80", False),
        ("a.svc", "svc:81,vc", True),
        ("10.1.2.3", "10.0.0.0/8", False),
        ("a", "*", False),
        ("localhost", "", False),
    ],
)
def test_no_proxy_selects_direct_requests(host, exceptions, is_used):
    found = find_proxy({"HTTP_PROXY": "u:p@squid:3128", "no_proxy": exceptions}, Target(host, 80), "http")
    assert found == (Proxy("squid", 3128, "dTpw") if is_used else None)
