"""Test trace and check with proxies that are too old or at a limit."""

import json

import pytest

from cli.test_trace_exposures import shop  # noqa: F401 - a fixture
from meshkit.diagnosis.trace.exposed.collect import exposure_survey
from meshkit.mesh.consul import envoy_admin
from meshkit.services.expose.pod.proxy_names import CLOSED, MEMORY

# ruff: noqa: F811 - the fixture


@pytest.mark.parametrize(
    ("status", "code", "words", "raised"),
    [
        ({"reached_limits": ["to.api.8080.eks"]}, "proxies_connection_limit", "limit of 3000", {"connections": 6000}),
        ({"open": {"to.api.8080.eks": 3000}}, "proxies_connection_limit", "limit of 3000", {"connections": 6000}),
        ({"reached_limits": [MEMORY]}, "proxies_memory_limit", "limit of 1Gi", {"memory_bytes": 2 << 30}),
    ],
)
def test_limit_is_named_and_its_fix_raises_it(shop, status, code, words, raised):
    shop.status = status
    shop.answer("source relay_memory_limit" if code == "proxies_memory_limit" else "source failed")
    assert shop.trace(code=1) == ("broken", code)
    assert words in " ".join(shop.run("check", 1).out.split())
    shop.run(shop.cause["fix"].partition(": meshkit ")[2] + " --yes")
    assert raised.items() <= shop.read("aks", "web")["limits"].items()


@pytest.mark.parametrize(
    ("limit", "code"), [("to.api.8080.eks", "proxies_connection_limit"), (MEMORY, "proxies_memory_limit")]
)
def test_limit_explains_closed_connection(shop, limit, code):
    shop.status = {"reached_limits": [limit]}
    shop.answer(CLOSED, 200)
    assert shop.trace(code=1) == ("broken", code)
    assert "proxies_connection_closed" not in shop.others


def test_limit_of_one_is_singular(shop):
    shop.run("expose proxies aks/web --set connections=1 --yes")
    shop.status = {"reached_limits": ["to.api.8080.eks"]}
    shop.answer(CLOSED, 200)
    assert "limit of 1 open request to" in " ".join(shop.run("trace aks/web eks/shop/api", 1).out.split())


def test_silent_relays_explain_a_failed_request(shop):
    shop.status = {"unapplied": ["relay"]}
    shop.answer("source relay_unreachable", 503)
    assert shop.trace(code=1) == ("broken", "proxies_relay_silent")


def test_closed_connection_is_never_healthy(shop):
    shop.answer(CLOSED, 200)
    assert shop.trace(code=1) == ("broken", "proxies_connection_closed")


@pytest.mark.parametrize(("refused", "fix"), [(3, "run more mesh gateways"), (0, "in the proxies' log")])
def test_closed_connection_leads_to_gateway_at_its_limit(shop, monkeypatch, refused, fix):
    page = json.dumps({"stats": [{"name": f"listener.{envoy_admin.OUT_OF_MEMORY}", "value": refused}]})
    monkeypatch.setattr(exposure_survey, "read_routes", lambda *_: {})
    for cluster in (shop.aks, shop.eks):
        monkeypatch.setattr(cluster.loopback, "get", lambda *_: page)
    shop.answer(CLOSED, 200)
    assert shop.trace(code=1)[0] == "broken"
    assert fix in shop.cause["fix"]


def test_proxies_before_oldest_version_leave_trace_without_verdict(shop):
    shop.status = {"outcomes": None, "withdrawn": None}
    assert shop.trace(code=1) == ("unknown", None)
    assert "as in proxies before meshkit 0.4.0" in shop.run("trace aks/web eks/shop/api", 1).out
