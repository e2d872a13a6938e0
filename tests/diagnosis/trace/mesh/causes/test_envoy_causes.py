"""Test the texts and the limits of the causes about tokens, timeouts, responses of Envoy and config entries."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.cases_envoy import (
    APP,
    DIFFERENT,
    RESET,
    SERVED,
    SHORT_ROUTE,
    TIMED_OUT,
    UPSTREAM,
    both,
    entries,
    from_destination,
    from_source,
    limit,
    token,
)
from fakes.changes import Change
from fakes.evidence import FAR, healthy
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.mesh import path_settings
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import DNS, Measurement
from meshkit.mesh.consul import envoy_admin

CUT = both(changes.cut(source=None, destination=None), changes.measurements(END_TO_END=seen.TIMEOUT))


def find_cause(*steps: Change) -> Finding:
    """Return the cause after changes to a healthy path."""
    found = diagnose(both(*steps)(healthy())).cause
    assert found
    return found


def test_token_finding_names_token_right_and_scope() -> None:
    found = find_cause(token("source sidecar", scopes=("its service identity web applies only in eks",)))

    assert found.text == (
        "the source sidecar uses token 1234 (web), which lacks service:read on backend in aks; its service identity "
        "web applies only in eks"
    )


def test_local_token_needs_rights_of_anonymous_token() -> None:
    found = find_cause(token("source sidecar", is_replaced=True))

    assert found.fix.startswith("use a global token, or give the anonymous token service:read on backend in aks")


def test_missing_right_without_effect_does_not_explain_failure() -> None:
    assert find_cause(token("source sidecar"), changes.denied("deny", "frontend", "backend")).code == "intention_deny"


@pytest.mark.parametrize(("reason", "forwards"), [("timeout_reply", True), ("name_not_found", False)])
def test_dns_token_does_not_explain_queries_that_miss_consul(reason: str, forwards: bool) -> None:  # noqa: FBT001 - a column
    assert find_cause(token(DNS), changes.dns(reason, forwards=forwards, by_name=True)).code == "dns_not_forwarded"


@pytest.mark.parametrize(
    ("known", "origin"),
    [
        ({"service-resolver": {"backend": {"RequestTimeout": "20ms"}}}, "RequestTimeout in service-resolver backend"),
        (
            {
                "service-resolver": {"backend": {"RequestTimeout": "1m0s"}},
                "service-router": {"backend": {"Routes": [{}, {"Destination": {"RequestTimeout": "0.02s"}}]}},
            },
            "Routes[1].Destination.RequestTimeout in service-router backend",
        ),
        ({kind: {} for kind in path_settings.KINDS}, "an escape hatch or an Envoy extension"),
        ({}, "an entry that could not be read"),
    ],
)
def test_timeout_finding_names_value_and_origin(known: dict[str, Any], origin: str) -> None:
    found = find_cause(entries(known), SHORT_ROUTE)

    assert f"route timeout of 20 ms, set by {origin}; a round trip between the datacenters takes 70 ms" in found.text


def test_timeout_comes_from_route_of_request() -> None:
    routes = (limit(0.05, prefix="/other"), limit(0.02), limit(0.1))
    change = from_source(504, TIMED_OUT, {f"cluster.{FAR}.upstream_rq_timeout": 1}, *routes)

    assert "of 20 ms" in find_cause(change).text


def test_timeout_on_broken_network_is_not_the_cause() -> None:
    found = diagnose(both(CUT, SHORT_ROUTE, lambda e: seen.with_request(e, ended="answered"))(healthy()))

    assert found.cause
    assert [each.code for each in (found.cause, *found.other_findings)] == ["link_cut"]


def test_slow_service_is_the_cause_of_a_long_timeout() -> None:
    counters = {f"{APP}upstream_rq_timeout": 1, f"{APP}upstream_cx_total": 1}
    known = entries({"proxy-defaults": {"global": {"Config": {"local_request_timeout_ms": "2000"}}}})
    found = find_cause(
        known, from_destination(504, TIMED_OUT, counters, limit(2)), lambda e: seen.with_request(e, took_s=2.2)
    )

    assert found.code == "service_slow"
    assert found.text.endswith("route timeout of 2 s, set by local_request_timeout_ms in proxy-defaults global")


def test_local_connect_timeout_that_ends_handshakes_is_not_a_firewall() -> None:
    cluster = replace(seen.cluster("local_app", "127.0.0.1", 8080), connect_timeout_s=0.1)
    counters = {f"{APP}upstream_cx_{name}": 1 for name in ("total", "connect_fail", "connect_timeout")}
    found = find_cause(
        entries({"service-defaults": {"backend": {"LocalConnectTimeoutMs": 100}}}),
        changes.envoy("destination sidecar", clusters={"local_app": cluster}, counters=counters),
        changes.measurements(AT_REMOTE_GATEWAY=Measurement("closed", failed=1)),
    )

    assert found.code == "connect_timeout_short"
    assert "100 ms, set by LocalConnectTimeoutMs in service-defaults backend" in found.text


def test_idle_timeout_of_other_request_is_ignored() -> None:
    counters = {f"{UPSTREAM}downstream_rq_idle_timeout": 1, f"{UPSTREAM}no_route": 1}

    assert find_cause(from_source(404, "", counters)).code == "route_missing"


def test_cluster_with_overridden_settings_belongs_to_path() -> None:
    name = f"f8f8f8f8~{FAR}"
    evidence = seen.with_proxy(healthy(), "source sidecar", clusters={name: seen.cluster(name, "10.43.1.1", 443)})

    assert diagnose(evidence).other_findings == ()


@pytest.mark.parametrize(("status", "body"), [(404, ""), (429, "local_rate_limited"), (200, "")])
def test_response_of_service_is_not_from_envoy(status: int, body: str) -> None:
    change = from_destination(status, body, SERVED | {f"{APP}upstream_rq_{status}": 1})
    found = diagnose(both(changes.passes(changes.chain(protocol="tcp")), change)(healthy()))

    assert (found.verdict, found.other_findings) == ("healthy", ())


def test_error_that_service_passes_on_is_from_service() -> None:
    change = from_destination(503, "no healthy upstream", SERVED | {f"{APP}upstream_rq_503": 1})

    assert find_cause(change).code == "service_errors"


def test_error_that_busy_service_passes_on_is_from_service() -> None:
    change = from_destination(503, "no healthy upstream", SERVED | {f"{APP}upstream_rq_503": 1})
    busy = {"totals": {f"{APP}upstream_cx_total": 36000}, "uptime_s": 3600.0}

    assert find_cause(change, lambda e: seen.with_proxy(e, "destination sidecar", **busy)).code == "service_errors"


@pytest.mark.parametrize("failure", [seen.TIMEOUT, seen.REFUSED])
def test_wrong_target_port_is_not_taken_for_firewall(failure: Measurement) -> None:
    found = find_cause(changes.measurements(FORWARD=failure), lambda e: seen.with_destination(e, wrong_target_port="9"))

    assert found.code == "gateway_port_refused"
    assert "forwards to port 9," in found.text


def test_forwarded_response_without_envoys_header_is_healthy() -> None:
    assert diagnose(from_source(200, "", {f"cluster.{FAR}.upstream_rq_200": 1})(healthy())).verdict == "healthy"


def test_unknown_response_names_proxy_and_filters() -> None:
    assert find_cause(from_destination(503, "maintenance", {})).text == (
        "backend-proxy in pod backend-proxy-pod returned status 503 (maintenance) by itself; it has these additional "
        "filters: envoy.filters.http.lua"
    )


def test_reset_is_not_reported_if_another_cause_explains_it() -> None:
    found = diagnose(RESET(seen.with_views(healthy(), {}, {"leader": ""})))

    assert found.cause
    assert (found.cause.code, found.other_findings) == ("no_leader", ())


def test_difference_names_fields_but_no_values() -> None:
    here, there = ({"proxy-defaults": {"global": {"Config": {"key": f"canary-{n}"}, "Mode": ""}}} for n in "ab")

    assert find_cause(entries(here, there)).text == "proxy-defaults global differs between eks and aks in Config"


def test_difference_does_not_hide_unrelated_cause() -> None:
    assert find_cause(DIFFERENT, CUT).code == "link_cut"
    assert find_cause(DIFFERENT, changes.denied("deny", "frontend", "backend")).code == "intention_deny"


def test_outdated_entry_explains_timeout_only_in_secondary() -> None:
    def swap(evidence: Any) -> Any:
        return replace(
            seen.with_source(evidence, primary=True), destination=replace(evidence.destination, primary=False)
        )

    assert find_cause(DIFFERENT, SHORT_ROUTE).code == "config_differs"
    assert find_cause(DIFFERENT, SHORT_ROUTE, swap).code == "request_timeout_short"


def test_select_entries_leaves_out_other_services_and_indexes() -> None:
    rules = [{"Name": "frontend", "Action": "allow"}, {"Name": "other", "Action": "deny"}]
    kinds = {
        "service-intentions": [{"Name": "backend", "Sources": rules, "ModifyIndex": 7}, {"Name": "other"}],
        "mesh": [{"TLS": {}}],
    }

    assert path_settings.select_entries(kinds, "frontend", {"backend"}) == {
        "service-intentions": {"backend": {"Name": "backend", "Sources": rules[:1]}},
        "mesh": {"mesh": {"TLS": {}}},
    }


def test_parse_listeners_finds_routes_from_rds() -> None:
    manager = {"@type": "a.HttpConnectionManager", "stat_prefix": "up", "rds": {"route_config_name": "backend"}}
    address = {"socket_address": {"port_value": 9000}}
    listener = {"address": address, "filter_chains": [{"filters": [{"typed_config": manager}]}]}
    routes = [{"match": {"path": "/off"}, "route": {"timeout": "0s"}}, {"match": {"prefix": "/"}, "route": {}}]
    tables = {"dynamic_route_configs": [{"route_config": {"name": "backend", "virtual_hosts": [{"routes": routes}]}}]}

    (found,) = envoy_admin.parse_listeners([{"active_state": {"listener": listener}}, {"warming_state": {}}], tables)

    assert (found.port, found.prefix) == (9000, "http.up.")
    assert [found.list_limits(envoy_admin.ROUTE_TIMEOUT, path) for path in ("/off?a=b", "/")] == [[], [15.0]]


def test_own_success_of_unreadable_source_sidecar_is_not_healthy() -> None:
    evidence = seen.with_destination(seen.with_source(healthy(), sidecar=None), sidecar=None)
    found = diagnose(seen.with_request(evidence, status=200, is_forwarded=False, head="server: envoy"))

    assert (found.verdict, found.tested) == ("unknown", "proxy")


def test_unreadable_destination_sidecar_limits_verdict() -> None:
    evidence = seen.with_views(healthy(), {"chain": None}, {})

    assert not diagnose(evidence).limit
    assert "could not be read" in diagnose(seen.with_destination(evidence, sidecar=None)).limit
