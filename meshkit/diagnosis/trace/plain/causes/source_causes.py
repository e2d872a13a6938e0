"""Detect causes in the source pod: its sidecar, its proxy settings and its ports."""

from __future__ import annotations

import shlex
from http import HTTPStatus

from meshkit.base.kubernetes import get_name
from meshkit.base.model.problems import Problem, Problems
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLOSED, NO_PORT, REFUSED, RESET
from meshkit.diagnosis.trace.plain.service_meshes import MESHES, get_application, is_proxy_waiting

CAUSES = Causes[PlainEvidence]("source pod")


@CAUSES.add(
    "proxy_not_bypassed",
    "the pod sends the request to an HTTP proxy, but only a direct request works",
    symptom="the proxy returns an error for an internal destination",
    evidence="the pod has proxy variables, and the same request succeeds without the proxy",
    fix="add {host} to NO_PROXY in the pod's template, or let the proxy reach the destination",
)
def _detect_proxy_not_bypassed(e: PlainEvidence) -> Problems:
    if e.proxied and e.works and e.proxied.status not in {each.status for each in e.attempts if each.status}:
        fix = ""
        if e.workload and e.workload["kind"] != "Job" and e.no_proxy:
            arguments = ("-c", get_application(e.pod)["name"], *e.no_proxy)
            command = repairs.create_command(e.context, "set env", e.workload["kind"], e.workload, *arguments)
            fix = f"bypass the proxy for this host, which replaces the pods: {command}"
        yield Problem(f"through proxy {e.proxy}: {e.proxied}; a direct request works", fix=fix)


@CAUSES.add(
    "proxy_failed",
    "the pod's HTTP proxy is unreachable or refuses the request",
    symptom="all requests through the proxy fail",
    evidence="the connection or the tunnel to the proxy fails, or the proxy asks for a login",
    fix="trace the path to the proxy: meshkit trace {caller} tcp://{proxy}",
)
def _detect_proxy_failed(e: PlainEvidence) -> Problems:
    if not e.proxied or e.works:
        return
    text = f"through proxy {e.proxy}: {e.proxied}"
    if e.proxied.stage == "connect":
        yield Problem(text, names={"proxy": shlex.quote(e.proxy)})
    elif e.proxied.status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
        yield Problem(text, fix="put a valid login into the URL in the pod's proxy variable")
    elif e.proxied.stage == "tunnel" and e.proxied.status == HTTPStatus.FORBIDDEN:
        yield Problem(text, fix="allow {host} and port {port} in the proxy's rules")


@CAUSES.add(
    "source_proxy_down",
    "the sidecar of the source pod is not ready",
    symptom="all connections from the pod are refused or reset",
    evidence="the requests fail, and Kubernetes reports the sidecar as not ready",
    fix="correct the error in the sidecar's log: {kubectl_origin} logs {source_pod} --all-containers --tail 50",
)
def _detect_source_proxy_down(e: PlainEvidence) -> Problems:
    for status in get_container_statuses(e.pod):
        if e.mesh and status["name"] in MESHES and not status.get("ready") and not e.works and e.may_not_connect:
            if is_proxy_waiting(e.pod):
                text = f"connections go to container {status['name']}, which starts only after the init containers"
                fix = f"run the proxy as a native sidecar that starts first, or exclude port {e.target.port} from it"
                yield Problem(text, fix=fix)
            else:
                yield Problem(f"container {status['name']} is not ready")


@CAUSES.add(
    "istio_registry_only",
    "Istio blocks destinations that are not in its registry",
    symptom="the sidecar returns status 502 or closes the connection",
    evidence="outboundTrafficPolicy is REGISTRY_ONLY, and no ServiceEntry has the host",
    fix="add a ServiceEntry for {host} to the source's namespace",
)
def _detect_istio_registry_only(e: PlainEvidence) -> Problems:
    failure = e.failure
    if e.registry_only and failure and (failure.error in (RESET, CLOSED) or failure.status == HTTPStatus.BAD_GATEWAY):
        yield Problem(f"{e.registry_only} sets REGISTRY_ONLY, and no ServiceEntry has {e.target.host} ({failure})")


@CAUSES.add(
    "source_ports_exhausted",
    "the source pod has no free port for another connection",
    symptom="new connections fail with EADDRNOTAVAIL",
    evidence="Linux can't assign a local port",
    fix="reuse connections in the application, or widen the sysctl net.ipv4.ip_local_port_range",
)
def _detect_source_ports_exhausted(e: PlainEvidence) -> Problems:
    if any(each.error == NO_PORT and ":" not in each.address for each in e.attempts):
        yield Problem(e.describe_failures())
    elif e.plateau and e.plateau.error == NO_PORT:
        yield Problem(f"no local port was free after {e.plateau.opened} connections", severity="warning")


@CAUSES.add(
    "destination_is_source",
    "the address is the source pod's own loopback address, and nothing listens there",
    symptom="connections to localhost are refused",
    evidence="the host resolves to a loopback address, which only the pod's own containers share",
    fix="set the application's host to the name of the server's Service, or start the container that should listen",
    severity="suspected",
)
def _detect_destination_is_source(e: PlainEvidence) -> Problems:
    if e.is_loopback and e.always_fails("connect", REFUSED):
        names = [each.rpartition("/")[2] for each in e.namesakes]
        text = f"{e.target.host} is pod {get_name(e.pod)} itself, where port {e.target.port} is closed"
        if names:
            fix = f"set the application's host to {names[0]}"
            yield Problem(f"{text}; these Services have that port: {', '.join(names)}", fix=fix)
        else:
            yield Problem(text)
