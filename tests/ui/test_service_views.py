"""Test the view of services in ``meshkit ui``."""

from __future__ import annotations

import pytest

from meshkit.mesh.consul.config_entries import Intention
from meshkit.ui.background_jobs import Job
from meshkit.ui.live_overview import create_overview
from meshkit.ui.views.service_views import _describe_callers, intention, service
from ui.worlds import create_world

RULES = (
    Intention("frontend", "backend", "allow"),
    Intention("old", "backend", "deny"),
    Intention("payments", "search", "deny"),
    Intention("*", "search", "allow"),
    Intention("monitor", "*", "allow"),
    Intention("*", "*", "deny"),
)


@pytest.mark.parametrize(
    ("service", "text"),
    [
        ("backend", "frontend, monitor"),
        ("search", "all services, monitor, except payments"),
        ("other", "monitor"),
    ],
)
def test_callers_follow_precedence(service: str, text: str) -> None:
    assert _describe_callers(service, RULES) == text


def test_nobody_may_call_without_intention() -> None:
    assert _describe_callers("backend", RULES[-1:]) == "no service"


def test_http_permissions_depend_on_request() -> None:
    """Intentions with HTTP permissions take precedence over the wildcard intention that allows all services."""
    rules = Intention("frontend", "search", "permissions"), *RULES
    assert _describe_callers("search", rules).startswith("frontend (depends on the request), all services")
    view = service(create_overview(create_world(2)), "search", rules, {})
    assert "<span>depends on the request</span>" in view
    assert "/intention/deny/frontend/search" not in view
    assert "/intention/deny/checkout/search" in view


def test_service_is_shown_while_its_clusters_are_unreachable() -> None:
    view = service(create_overview(create_world(2, silent=["aks", "eks"])), "backend", RULES, {})
    assert "Runs in 2 datacenters" in view
    assert "0 of 0" not in view


def test_intention_shows_how_long_it_is_being_applied() -> None:
    view = intention(RULES[0], RULES, Job(began=100.0), 107.0, allow_changes=True)
    assert "waiting until all datacenters apply the intention, 7 s" in view
