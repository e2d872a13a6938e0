"""Test the conversion of arguments and URLs to a probe specification."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.cli.probe.probe_options import PaceOptions, Selection
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.specs import probe_request
from meshkit.probes.specs.probe_request import Address, Pace, ProbeRequest, ServiceLocation, create_spec, parse_pace

DATACENTERS = ("aks", "eks", "prod-eu")
TIMING = Pace(0.2, 3.0, count=20)


def parse_arguments(expect: tuple[str, ...] = (), **arguments: Any) -> ProbeSpec:
    chosen = Selection(**arguments)
    return probe_request.create_spec(
        probe_request.ProbeRequest(*chosen.ends, **chosen.settings), DATACENTERS, TIMING, expect
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("aks", ServiceLocation("aks")),
        ("eks/backend", ServiceLocation("eks", "backend")),
        ("db.example:5432", Address(fields={"host": "db.example", "port": 5432})),
        ("db:5432", Address(fields={"host": "db", "port": 5432})),
        ("[2001:db8::1]:443", Address(fields={"host": "2001:db8::1", "port": 443})),
        ("10.1.2.3", Address(fields={"host": "10.1.2.3"})),
        ("2001:db8::1", Address(fields={"host": "2001:db8::1"})),
        ("db.example", Address(fields={"host": "db.example"})),
        ("https://shop.example/health?x=1", Address("http", {"url": "https://shop.example/health?x=1"})),
    ],
)
def test_parse_destination(text: str, expected: ServiceLocation | Address) -> None:
    assert probe_request.parse_destination(text, DATACENTERS) == expected


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("gks", "gks: unknown datacenter, did you mean aks or eks?"),
        ("ekz", "ekz: unknown datacenter, did you mean eks?"),
        ("local", "local can only be the source of a probe"),
        ("ekz/backend", "ekz/backend: unknown datacenter, did you mean eks?"),
        ("eks/", "eks/: no service name given"),
        ("ftp://a/", "invalid URL: expected one of the schemes"),
        ("", ": unknown datacenter, expected one of aks, eks, prod-eu"),
        ("a b:1", "unknown datacenter"),
    ],
)
def test_invalid_destination_is_usage_error(text: str, words: str) -> None:
    with pytest.raises(UsageError) as caught:
        probe_request.parse_destination(text, DATACENTERS)
    assert words in caught.value.message
    assert caught.value.hint


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("local", ServiceLocation("local")),
        ("aks", ServiceLocation("aks")),
        ("aks/frontend", ServiceLocation("aks", "frontend")),
    ],
)
def test_parse_source(text: str, expected: ServiceLocation) -> None:
    assert probe_request.parse_source(text, DATACENTERS) == expected


@pytest.mark.parametrize("text", ["db.example:5432", "loacl", "https://a/", ""])
def test_invalid_source_is_usage_error(text: str) -> None:
    with pytest.raises(UsageError, match="unknown datacenter") as caught:
        probe_request.parse_source(text, DATACENTERS)
    assert "local for this machine" in caught.value.hint


def test_default_is_all_layers_everywhere() -> None:
    assert parse_arguments() == ProbeSpec("layers", "layers", every_s=0.2, timeout_s=3.0)


WORDS: dict[str, tuple[dict[str, Any], tuple[str, Any, Any, Any]]] = {
    "a pair": ({"source": "aks", "destination": "eks"}, ("layers", ("aks",), ("eks",), {})),
    "from and to": ({"sources": ["aks", "local"], "destinations": ["eks"]}, ("layers", ("aks", "local"), ("eks",), {})),
    "a service": (
        {"source": "aks", "destination": "eks/backend"},
        ("service", ("aks",), ("eks",), {"service": "backend"}),
    ),
    "a service as another": (
        {"source": "aks/frontend", "destination": "eks/backend"},
        ("service", ("aks",), ("eks",), {"service": "backend", "as": "frontend"}),
    ),
    "--as": (
        {"destination": "eks/backend", "identity": "frontend"},
        ("service", (), ("eks",), {"service": "backend", "as": "frontend"}),
    ),
    "host and port": (
        {"source": "aks", "destination": "db.example:5432"},
        ("tcp", ("aks",), (), {"host": "db.example", "port": 5432}),
    ),
    "a URL": ({"destination": "https://a.example/x"}, ("http", (), (), {"url": "https://a.example/x"})),
    "a mechanism for an address": (
        {"destination": "a.example:443", "mechanism": "tls"},
        ("tls", (), (), {"host": "a.example", "port": 443}),
    ),
    "http for an address": (
        {"destination": "a.example:8080", "mechanism": "http"},
        ("http", (), (), {"url": "http://a.example:8080/"}),
    ),
    "http for port 443": (
        {"destination": "[2001:db8::1]:443", "mechanism": "http"},
        ("http", (), (), {"url": "https://[2001:db8::1]:443/"}),
    ),
    "fields in words": (
        {
            "mechanism": "http",
            "target": ["url=https://a/", "statuses=200", "statuses=404", "headers=Accept: a=b"],
        },
        ("http", (), (), {"url": "https://a/", "statuses": [200, 404], "headers": ["Accept: a=b"]}),
    ),
    "a switch and a number": (
        {"mechanism": "grpc", "target": ["host=a", "port=1", "tls=yes"]},
        ("grpc", (), (), {"host": "a", "port": 1, "tls": True}),
    ),
    "a label of where it is": (
        {"mechanism": "tcp", "destinations": ["eks"], "target": ["host=a", "port=1"]},
        ("tcp", (), ("eks",), {"host": "a", "port": 1}),
    ),
    "names in DNS": (
        {"source": "aks", "mechanism": "dns", "target": ["name=backend.service.consul", "type=SRV"]},
        ("dns", ("aks",), (), {"name": "backend.service.consul", "type": "SRV"}),
    ),
    "a name in DNS as destination": (
        {"source": "aks", "destination": "a.example", "mechanism": "dns"},
        ("dns", ("aks",), (), {"name": "a.example"}),
    ),
    "ping": ({"destination": "10.1.2.3", "mechanism": "icmp"}, ("icmp", (), (), {"host": "10.1.2.3"})),
}


@pytest.mark.parametrize(("words", "expected"), WORDS.values(), ids=WORDS.keys())
def test_arguments_select_probe(words: dict[str, Any], expected: tuple[Any, ...]) -> None:
    found = parse_arguments(**words)
    assert (found.kind, found.sources, found.destinations, dict(found.target)) == expected


def test_layers_are_sorted_and_expectations_split() -> None:
    found = parse_arguments(layers=["mesh", "network"], expect=["p99<1s, loss<1%", "reachable"])
    assert found.layers == ("network", "mesh")
    assert found.expect == ("p99<1s", "loss<1%", "reachable")
    assert parse_arguments().layers == tuple(LAYERS)


WRONG: dict[str, tuple[dict[str, Any], str]] = {
    "SOURCE and --from": ({"source": "aks", "sources": ["eks"]}, "SOURCE can't be combined with --from"),
    "DESTINATION and --to": (
        {"destination": "aks", "destinations": ["eks"]},
        "DESTINATION can't be combined with --to",
    ),
    "a host alone": ({"destination": "a.example"}, "a.example: no port and no mechanism given"),
    "an unknown mechanism": (
        {"destination": "a:1", "mechanism": "htttp"},
        "htttp: unknown mechanism, did you mean http?",
    ),
    "echo": ({"destination": "a:1", "mechanism": "echo"}, "echo: unknown mechanism"),
    "a mechanism against the URL": (
        {"destination": "https://a/", "mechanism": "tcp"},
        "--mechanism tcp can't be combined with a URL for http",
    ),
    "a service by a mechanism": (
        {"destination": "eks/backend", "mechanism": "tcp"},
        "a service as the destination can't be combined with --mechanism or an address",
    ),
    "a port of a name": (
        {"destination": "a.example:53", "mechanism": "dns"},
        "a dns probe needs a host name without a port",
    ),
    "a mechanism between datacenters": (
        {"source": "aks", "destination": "eks", "mechanism": "icmp"},
        "icmp probes need an address, not a datacenter",
    ),
    "two services": ({"destinations": ["eks/a", "aks/b"]}, "expected only one service, not 2"),
    "two addresses": ({"destinations": ["a:1", "b:1"]}, "expected only one address, not 2"),
    "--as without a service": (
        {"destination": "eks", "identity": "web"},
        "only probes of a service can use another service's identity",
    ),
    "a target without a mechanism": ({"target": ["host=a"]}, "--target needs --mechanism"),
    "a target without a value": ({"mechanism": "tcp", "target": ["host"]}, "--target host: expected KEY=VALUE"),
    "an unknown field": (
        {"mechanism": "tcp", "target": ["prot=1"]},
        "--target prot: unknown field, did you mean port?",
    ),
    "a port that is a word": ({"mechanism": "tcp", "target": ["port=https"]}, "--target port: expected a whole number"),
    "a switch that is none": ({"mechanism": "grpc", "target": ["tls=on?"]}, "--target tls: expected true or false"),
    "a port beyond the last": ({"destination": "a:70000"}, "--target port: expected a port from 1 to 65535, not 70000"),
    "IPv6 without brackets": ({"destination": "::1:28701"}, "::1:28701: invalid address"),
    "icmp with a port": ({"destination": "a:1", "mechanism": "icmp"}, "an icmp probe needs an address without a port"),
    "an invalid pattern": ({"destination": "http://a/", "target": ["matches=("]}, "http probe: matches is not a"),
    "a missing port": ({"destination": "10.1.2.3", "mechanism": "tcp"}, "--target port: missing, expected a port"),
    "a layer of a mechanism": (
        {"destination": "a:1", "layers": ["mesh"]},
        "--layer can't be combined with --mechanism or an address",
    ),
    "an unknown layer": ({"layers": ["msh"]}, '--layer: "msh": unknown layer, did you mean mesh?'),
    "a secret": (
        {"mechanism": "http", "target": ["url=https://a/", "headers=Authorization: Bearer x"]},
        "--target headers: this looks like a secret",
    ),
    "an expectation that is none": ({"expect": ["p98<1s"]}, "--expect: unknown measurement p98"),
    "a pair of one": ({"source": "aks", "destination": "aks"}, "--to: probes of layers need two different datacenters"),
}


@pytest.mark.parametrize(("words", "expected"), WRONG.values(), ids=WRONG.keys())
def test_invalid_arguments_are_usage_errors(words: dict[str, Any], expected: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_arguments(**words)
    assert expected in caught.value.message
    assert caught.value.hint
    assert caught.value.exit_code == 2


def parse(*values: Any, **options: Any) -> Pace:
    return probe_request.parse_pace(**vars(PaceOptions(*values, **options)))


def test_parse_pace() -> None:
    assert parse() == Pace(0.2, 3.0, count=20)
    assert parse(interval="1s", duration="1m", timeout="500ms") == Pace(1.0, 0.5, for_s=60.0)
    assert probe_request.parse_pace("path") == Pace(10.0, 15.0, count=1)
    assert parse(count=3, rate=50) == Pace(0.02, 3.0, count=3)


def test_run_shorter_than_its_interval_sends_one_probe():
    assert parse(interval="10s", duration="1s") == Pace(1.0, 3.0, count=1)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        pytest.param((5, "", "1m", None, ""), "--count can't be combined with --for", id="two ends"),
        pytest.param((None, "1s", "", 2.0, ""), "--interval can't be combined with --rate", id="two paces"),
        pytest.param((0, "", "", None, ""), "--count: 0 is out of range", id="no probe"),
        pytest.param((2_000_000, "", "", None, ""), "--count: 2000000 is out of range", id="too many probes"),
        pytest.param((None, "0s", "", None, ""), "--interval: 0s is out of range", id="no interval"),
        pytest.param((None, "5", "", None, ""), "--interval: invalid duration '5'", id="no unit"),
        pytest.param((None, "", "", 0.0, ""), "--rate: 0 is out of range", id="no rate"),
        pytest.param((None, "", "", float("nan"), ""), "--rate: nan is out of range", id="a rate that is no number"),
        pytest.param((None, "", "", float("inf"), ""), "--rate: inf is out of range", id="an infinite rate"),
        pytest.param((None, "", "25h", None, ""), "--for: 25h is out of range", id="too long"),
        pytest.param((None, "", "", None, "1h"), "--timeout: 1h is out of range", id="a timeout too long"),
    ],
)
def test_invalid_pace_is_usage_error(arguments: tuple[Any, ...], words: str) -> None:
    with pytest.raises(UsageError, match=words) as caught:
        parse(*arguments)
    assert caught.value.hint


def test_too_many_probes_per_second_are_refused() -> None:
    with pytest.raises(UsageError, match="probes per second from aks, but at most 1000 are allowed"):
        probe_request.create_spec(probe_request.ProbeRequest(["aks"]), DATACENTERS, Pace(0.001, 3.0, count=1))


CANARY = "canary3f9a1c"


def create(url: str, source: str = "aks") -> ProbeSpec:
    return create_spec(ProbeRequest([source], [url]), ["aks"], parse_pace())


@pytest.mark.parametrize(
    ("url", "kind", "target"),
    [
        (
            f"postgresql://app:{CANARY}@db/shop?sslmode=require&password={CANARY}",
            "postgres",
            {"host": "db", "port": 5432, "user": "app", "database": "shop", "sslmode": "require"},
        ),
        (f"mysql://app:{CANARY}@db/shop", "mysql", {"host": "db", "port": 3306}),
        (f"rediss://:{CANARY}@cache:7000/0", "redis", {"host": "cache", "port": 7000, "tls": True}),
        ("grpc://api:50051", "grpc", {"host": "api", "port": 50051}),
        ("grpcs://api/shop.Cart/Add", "grpc", {"host": "api", "port": 443, "tls": True, "service": "shop.Cart"}),
        ("h2c://web/health", "http", {"url": "http://web:80/health", "version": "2"}),
        ("h2://[::1]", "http", {"url": "https://[::1]:443/", "version": "2"}),
        ("dns://10.0.0.10/example.com", "dns", {"server": "10.0.0.10", "port": 53, "name": "example.com"}),
        ("udp://statsd.shop.svc:8125", "udp", {"host": "statsd.shop.svc", "port": 8125}),
        ("tcp://db:7000", "tcp", {"host": "db", "port": 7000}),
    ],
)
def test_url_selects_mechanism_and_loses_password(url: str, kind: str, target: dict[str, Any]) -> None:
    spec = create(url)
    assert (spec.kind, spec.target) == (kind, target)
    assert CANARY not in repr(spec)


@pytest.mark.parametrize(
    "url",
    [
        f"postgres://app:{CANARY}@db:0/shop",
        f"postgres://app:a/{CANARY}@db/shop",
        f"postgres://app:{CANARY}",
        f"mongodb://app:{CANARY}@db",
        f"grpc://app:{CANARY}@api:1",
        f"h2://web/?password={CANARY}",
        f"https://app:{CANARY}@web/",
        f"app:{CANARY}@db:3306",
        f"app:{CANARY}@tcp(db:3306)/shop",
    ],
)
@pytest.mark.parametrize("is_source", [False, True])
def test_error_quotes_no_password(url: str, *, is_source: bool) -> None:
    with pytest.raises(UsageError) as caught:
        create("aks", url) if is_source else create(url)
    assert CANARY not in f"{caught.value.text} {caught.value.hint}"
