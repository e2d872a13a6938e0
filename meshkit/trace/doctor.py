"""Find the issues of a whole federation.

This traces paths between the probes of all datacenters, checks every service in the catalogs, and runs the checks of
``meshkit check``. The probes represent all services, because all services use the same gateways, network and CA.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from meshkit.checks import check
from meshkit.checks.catalog import select_checks
from meshkit.checks.gateways import LIMITS
from meshkit.consul.names import probe_service
from meshkit.federation import placement
from meshkit.federation.context import Context
from meshkit.federation.drift import create_finder
from meshkit.federation.observe import observe
from meshkit.fleet.concurrent_calls import call_all
from meshkit.model.federation import CheckResult, Datacenter, FederationState
from meshkit.trace import issues
from meshkit.trace.evidence import DataSource, describe_errors
from meshkit.trace.exposed.collect.gather import examine_exposures
from meshkit.trace.hops import ServicePath, ServiceRef
from meshkit.trace.issues import Checked, DoctorReport
from meshkit.trace.mesh.collect import gateway_limits, registered, tokens
from meshkit.trace.mesh.collect.gather import HANDSHAKES_END_S, Trace
from meshkit.trace.mesh.diagnosis import diagnose
from meshkit.trace.result import Diagnosis

CONCURRENT_TRACES = 4
"""The maximum number of traces at the same time. Each trace uses a dozen threads and runs probes in both clusters."""

TRACE_S = HANDSHAKES_END_S + tokens.TIMEOUT_S + 3.0
CHECKS_S = 30.0
CHECKS = DataSource("meshkit check")
NO_VERDICT = "no request succeeded, and the cause is unknown"


def examine(context: Context, state: FederationState | None = None) -> DoctorReport:
    """Return all issues of a federation. Read its state from the clusters, unless ``state`` is given."""
    began = context.clock.monotonic()
    routes = [create_route(*pair) for pair in context.federation.pairs]
    traces = {DataSource(f"trace of {route}"): partial(_trace, context, route) for route in routes}
    traced, errors = call_all(traces, TRACE_S, limit=CONCURRENT_TRACES)
    diagnoses: list[Diagnosis] = list(traced.values())
    calls: dict[DataSource, Callable[[], Any]] = {CHECKS: partial(_check_state, context, state)}
    for dc in context.federation.datacenters:
        calls[DataSource("services", dc.name)] = partial(registered.find_issues, context, dc)
    results, failed = call_all(calls, CHECKS_S)
    checks = results.pop(CHECKS, ())
    exposed = examine_exposures(context, deep=True)
    more = (issue for each in (*results.values(), exposed.issues) for issue in each)
    found = issues.merge_issues(diagnoses, more, checks)
    missing = {**dict(describe_errors(errors | failed)), **exposed.unavailable}
    missing |= {each.result.code: each.result.detail for each in checks if each.result.verdict == "skip"}
    missing |= {f"trace of {each.route}": NO_VERDICT for each in diagnoses if each.verdict == "unknown"}
    unavailable = missing | {name: why for diagnosis in diagnoses for name, why in diagnosis.unavailable}
    return DoctorReport(
        federation=context.federation.name,
        issues=found,
        traced=tuple(diagnosis.route for diagnosis in diagnoses),
        unavailable=tuple(sorted(unavailable.items())),
        took_s=context.clock.monotonic() - began,
        is_complete=not missing,
    )


def run_checks(context: Context, state: FederationState) -> tuple[CheckResult, ...]:
    """Return the results of ``meshkit check``. Include the checks of exposures only if the federation has any."""
    more = examine_exposures(context, deep=False).run_checks() if context.federation.exposures else ()
    state = placement.add(context, state, with_crowding=True)
    return (*check.run(state, select_checks(state)), gateway_limits.run(context, state), *more)


def create_route(source: Datacenter, destination: Datacenter) -> ServicePath:
    """Return the path between the probes of two datacenters."""
    return ServicePath(*(ServiceRef(dc.name, probe_service(dc.name)) for dc in (source, destination)))


def _trace(context: Context, route: ServicePath) -> Diagnosis:
    return diagnose(Trace(context, route)())


def _check_state(context: Context, state: FederationState | None) -> tuple[Checked, ...]:
    state = placement.add(context, state or observe(context, create_finder(context)), with_crowding=True)
    checks = select_checks(state)
    results = (*check.run(state, checks), gateway_limits.run(context, state))
    return tuple(Checked(result, made.codes) for made, result in zip((*checks, LIMITS), results, strict=True))
