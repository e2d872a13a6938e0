"""Find the issues of a whole federation.

This traces paths between the probes of all datacenters, checks every service in the catalogs, and runs the checks of
``meshkit check``. The probes represent all services, because all services use the same gateways, network and CA.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.health import exposure_checks, health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate, select_checks
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.diagnosis.trace import issues
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, describe_errors
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.exposed.collect.export_paths import EXPORT_PROBLEM
from meshkit.diagnosis.trace.exposed.exposed_findings import ExposureSummary
from meshkit.diagnosis.trace.follow_ups import exposed_follow_ups, sidecar_follow_ups
from meshkit.diagnosis.trace.follow_ups.follow_up_runner import Origins, follow_up_issues
from meshkit.diagnosis.trace.issues import Checked, DoctorReport
from meshkit.diagnosis.trace.mesh.causes.control_plane_causes import VOLUME_FULL
from meshkit.diagnosis.trace.mesh.collect import registered_services, token_rights
from meshkit.diagnosis.trace.mesh.collect.registered_services import Examined
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import HANDSHAKES_END_S, Trace
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.mesh.checks import server_checks
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.federation.context import Context

CONCURRENT_TRACES = 4
"""The maximum number of traces at the same time. Each trace uses a dozen threads and runs probes in both clusters."""

TRACE_S = HANDSHAKES_END_S + token_rights.TIMEOUT_S + 3.0
SERVICES_S = 30.0
OBSERVATION_S = 120.0
OBSERVATION = DataSource("meshkit check")
NO_VERDICT = "no request succeeded, and the cause is unknown"


def examine(context: Context, observation: Observation | None = None, *, follow_up: bool = False) -> DoctorReport:
    """Return all issues of a federation. Read its state from the clusters, unless a deep ``observation`` is given.

    With ``follow_up``, issues get exact fixes and can quote the logs of applications, which a support bundle must not.
    """
    began = context.clock.monotonic()
    routes = [create_route(*pair) for pair in context.federation.pairs]
    traces = {DataSource(f"trace of {route}"): partial(_trace, context, route) for route in routes}
    traced, errors = call_all(traces, TRACE_S, limit=CONCURRENT_TRACES)
    diagnoses: list[Diagnosis] = [diagnosis for diagnosis, _ in traced.values()]
    calls: dict[DataSource, Callable[[], Any]] = {
        DataSource("services", dc.name): partial(registered_services.find_issues, context, dc)
        for dc in context.federation.datacenters
    }
    results, failed = call_all(calls, SERVICES_S)
    if observation is None:
        read, unread = call_all({OBSERVATION: partial(health_reader.read_and_test, context, deep=True)}, OBSERVATION_S)
        observation = read.get(OBSERVATION)
        failed |= unread
    checks = list(_run_checks(observation)) if observation else []
    exposed = observation.exposed if observation else ExposureSummary()
    more = [*(issue for listed, _ in results.values() for issue in listed), *exposed.issues]
    paths = [path for _, examined in (*results.values(), *traced.values()) for path in examined]
    origins = _create_origins(context, exposed, paths) if follow_up else {}
    found, unread_details = follow_up_issues(issues.merge_issues(diagnoses, more, checks), origins)
    if any(
        each.code == server_checks.FULL_VOLUMES.code for each in found
    ):  # for a path that works, the volume is only a warning
        found = tuple(each for each in found if each.code != VOLUME_FULL)
    missing = {**dict(describe_errors(errors | failed)), **exposed.unavailable}
    missing |= {each.result.code: each.result.detail for each in checks if each.result.verdict == "skip"}
    missing |= {f"trace of {each.route}": NO_VERDICT for each in diagnoses if each.verdict == "unknown"}
    unavailable = missing | {name: why for diagnosis in diagnoses for name, why in diagnosis.unavailable}
    return DoctorReport(
        federation=context.federation.name,
        issues=found,
        traced=tuple(diagnosis.route for diagnosis in diagnoses),
        unavailable=tuple(sorted((unavailable | unread_details).items())),
        took_s=context.clock.monotonic() - began,
        is_complete=not missing,
    )


def _create_origins(context: Context, exposed: ExposureSummary, paths: Examined) -> Origins:
    origins = exposed_follow_ups.create_origins(context, exposed.evidence)
    for evidence, findings in paths:
        origins |= sidecar_follow_ups.create_origins(context, evidence, findings)
    return origins


def create_route(source: Datacenter, destination: Datacenter) -> ServicePath:
    """Return the path between the probes of two datacenters."""
    return ServicePath(*(ServiceRef(dc.name, probe_service(dc.name)) for dc in (source, destination)))


def _trace(context: Context, route: ServicePath) -> tuple[Diagnosis, Examined]:
    evidence = Trace(context, route)()
    diagnosis = diagnose(evidence)
    findings = [each for each in (diagnosis.cause, *diagnosis.other_findings) if each]
    return diagnosis, [(evidence, findings)]


def _run_checks(observation: Observation) -> Iterator[Checked]:
    """Yield the results of the checks. Leave out those of exposures, whose issues the report lists one by one."""
    codes = {check.code: check.codes for check in select_checks(observation)}
    for result in evaluate(observation).checks:
        if result.category != exposure_checks.CATEGORY or result.code == EXPORT_PROBLEM:
            yield Checked(result, codes[result.code])
