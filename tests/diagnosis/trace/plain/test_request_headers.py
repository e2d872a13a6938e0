"""Test what the user's headers change, and where they must not appear."""

from __future__ import annotations

import pytest

from fakes.kube import FakeCluster
from fakes.plain_cluster import define
from meshkit.base.errors import UsageError
from meshkit.base.protocols import http2
from meshkit.base.protocols.exchange_steps import Hello
from meshkit.diagnosis.trace.plain import request_headers
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects, quote_lines
from meshkit.diagnosis.trace.plain.collect.ingress_routes import find_route
from meshkit.diagnosis.trace.plain.plain_arguments import Target, TraceOptions, parse_target

SECRETS = (("Authorization", "Bearer canary-token"), ("Cookie", "a=canary; b=canary?2"), ("X-Api-Key", "canary3"))
GROUP = "gateway.networking.k8s.io"


def test_http2_takes_host_as_authority_and_drops_empty_default():
    hello = Hello(authority="api", headers=(("Host", "shop"), ("User-Agent", ""), ("TE", "gzip"), ("X-A", "1")))
    assert http2.create_fields(hello, "GET", "/")[2:] == [(":authority", "shop"), (":path", "/"), ("X-A", "1")]


@pytest.mark.parametrize(("url", "kept"), [("https://api/a", 4), ("http://api", 0), ("https://api:8443", 1)])
def test_credentials_stay_with_their_origin(url, kept):
    headers = (("X-Tenant", "blue"), *SECRETS)
    assert request_headers.choose_for(parse_target(url), parse_target("https://api"), headers) == headers[:kept]


def test_values_appear_in_no_quoted_line():
    (line,) = quote_lines(["error: got canary-token, canary, canary?2 and canary3."], SECRETS)
    assert "canary" not in line + repr(TraceOptions(headers=SECRETS))


def test_protocol_without_headers_gets_clear_error():
    with pytest.raises(UsageError, match="not postgres://"):
        request_headers.check_scheme(parse_target("postgres://db"), SECRETS)


@pytest.mark.parametrize(
    ("path", "value", "service"), [("/", "blue", "by-header"), ("/", "red", "other"), ("/?v=2", "", "by-query")]
)
def test_route_matches_headers_and_query(path, value, service):
    kube = FakeCluster("eks")
    matches = {
        "other": {},
        "by-header": {"headers": [{"name": "x-tenant", "value": "blue"}]},
        "by-query": {"queryParams": [{"name": "v", "value": "2"}]},
    }
    rules = [{"matches": [match], "backendRefs": [{"name": name, "port": 80}]} for name, match in matches.items()]
    specs = {
        "Gateway": {"listeners": [{"port": 80, "protocol": "HTTP"}]},
        "HTTPRoute": {"parentRefs": [{"name": "web"}], "rules": rules},
    }
    for kind, spec in specs.items():
        define(kube, kind, f"{kind.lower()}s", GROUP)
        metadata = {"name": "web", "namespace": "shop"}
        kube.put({"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": metadata, "spec": spec, "status": {}})
    route = find_route(
        Objects(kube, "shop", {}), Target("api", 80, "http", path), lambda _: True, [("X-Tenant", value)]
    )
    assert f"Service {service}," in route.text
