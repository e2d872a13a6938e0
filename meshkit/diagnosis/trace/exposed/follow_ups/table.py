"""List the follow-ups of each cause, in the order in which they run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.result import Diagnosis
from meshkit.diagnosis.trace.exposed.collect.gather import read_pods
from meshkit.diagnosis.trace.exposed.diagnosis import diagnose_ports
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.exposed.findings import find_causes
from meshkit.diagnosis.trace.exposed.follow_ups import application, limits, proxies
from meshkit.diagnosis.trace.exposed.follow_ups.subject import Subject
from meshkit.diagnosis.trace.follow_ups import logs, network, pods
from meshkit.diagnosis.trace.follow_ups.conclusion import Origins, Step, follow_up, identify
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod.proxy_names import PROXY, SELECTOR


def _explain_exit(subject: Subject) -> Conclusion | None:
    return pods.explain_exit(subject.kube, subject.pods)


def _explain_proxies(subject: Subject) -> Conclusion | None:
    if subject.side.withdrawn:  # the proxy's own reason is more exact than its failed readiness probe
        return None
    return pods.explain_workload(subject.kube, Ref("Deployment", PROXY, subject.side.place.namespace), SELECTOR)


def _explain_delay(subject: Subject) -> Conclusion | None:
    if subject.finding.hop == "lookup":
        return network.explain_dns(subject.kube)
    return pods.explain_throttling(subject.kube, subject.pods[: logs.MAX_PODS])


def _explain_blocked_path(subject: Subject) -> Conclusion | None:
    """Return the NetworkPolicy that blocks the path, if there is one."""
    at_source = replace(subject, finding=replace(subject.finding, hop="source sidecar"))
    found = proxies.explain_departure(at_source) or proxies.explain_arrival(at_source, otherwise="")
    return found if found and found.fix else None


def _quote_log(subject: Subject, pattern: str = "") -> Conclusion | None:
    return logs.quote_problem(subject.kube, subject.pods, pattern)


def _quote_application(subject: Subject) -> Conclusion | None:
    """Replace the advice to read a log that is empty. This must be the last step, because a fix ends the steps."""
    if subject.finding.hop != "service":
        return None
    fix = f"list the failed and slow requests: meshkit traffic {subject.evidence.path.exposure.full_name} --requests"
    is_about_log = " logs " in subject.finding.fix
    return logs.quote_problem(subject.kube, subject.pods, otherwise=fix if is_about_log else "")


STEPS: dict[str, Sequence[Callable[[Subject], Conclusion | None]]] = {
    "application_closes": (_explain_exit, application.explain_tls, _quote_application),
    "application_errors": (_quote_application,),
    "application_no_pods": (application.explain_selector, application.explain_port_name, application.explain_unready),
    "application_refuses": (_explain_exit, application.explain_listener, application.explain_policies),
    "application_slow": (_explain_delay, _quote_application),
    "application_unreachable": (application.explain_policies,),
    "caller_egress_denied": (proxies.allow_egress,),
    "exposure_slow": (_explain_delay,),
    "gateway_connections_failing": (_explain_blocked_path,),
    "import_unreachable": (proxies.explain_import,),
    "jwt_keys_missing": (partial(proxies.quote_task, "jwt", "correct this error, or pass the keys with --jwt-keys"),),
    "proxies_certificate_expired": (partial(proxies.quote_task, "consul", ""), proxies.explain_consul),
    "proxies_config_rejected": (partial(_quote_log, pattern="rejected"),),
    "proxies_connection_closed": (limits.explain_proxies, limits.explain_gateways),
    "proxies_connections_failing": (_explain_blocked_path,),
    "proxies_consul_failed": (proxies.explain_consul,),
    "proxies_envoy_silent": (_explain_delay,),
    "proxies_no_response": (proxies.compare_callers, proxies.explain_departure, proxies.explain_arrival),
    "proxies_not_ready": (_explain_proxies,),
    "requests_failing": (_explain_exit, _quote_application),
}


def conclude(context: Context, ports: Sequence[ExposedEvidence]) -> Diagnosis:
    """Return the diagnosis of the worst port after the follow-ups of its findings."""
    origins = {identify(each): evidence for evidence in ports for each in find_causes(evidence)}
    return follow_up(diagnose_ports(ports), lambda finding: _list_steps(context, origins[identify(finding)], finding))


def create_origins(context: Context, paths: Sequence[ExposedEvidence]) -> Origins:
    """Return the steps of the findings on paths whose pods have not been read yet."""

    def list_steps(evidence: ExposedEvidence, finding: Finding) -> list[Step]:
        return _list_steps(context, read_pods(context, [evidence])[0], finding) if finding.code in STEPS else []

    return {identify(finding): partial(list_steps, each) for each in paths for finding in find_causes(each)}


def _list_steps(context: Context, evidence: ExposedEvidence, finding: Finding) -> list[Step]:
    subject = Subject(context, evidence, finding)
    return [partial(step, subject) for step in STEPS.get(finding.code, ()) if not subject.side.error]
