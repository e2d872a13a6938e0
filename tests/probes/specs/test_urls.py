"""Test URLs as destinations of probes."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.specs.probe_request import ProbeRequest, create_spec, parse_pace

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
