"""Make the findings of a path to an exposed port more exact.

The proxies show which hop fails, but not why. So the steps look at the application's Service and pods, at the
connections to and from the proxies, and at the limits of all Envoys. ``STEPS`` lists them for each cause, in the
order in which they run. Checks find causes without reading pods, so their follow-ups read the pods first.
"""

from __future__ import annotations

import json
import shlex
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value, is_ready, kubectl
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.diagnosis.trace.common.application_hop import Destination, describe_shared
from meshkit.diagnosis.trace.common.shared_evidence import list_manifests, list_pods, parse_pod
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, Conclusion, Finding, fill_placeholders
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.exposed.causes.import_causes import REPAIR_ZONE
from meshkit.diagnosis.trace.exposed.causes.proxy_causes import LOGS, REACHED_LIMITS
from meshkit.diagnosis.trace.exposed.collect import namespace_proxies
from meshkit.diagnosis.trace.exposed.collect.exposed_tracer import read_pods
from meshkit.diagnosis.trace.exposed.exposed_diagnosis import diagnose_ports
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, ExposedEvidence, Proxies
from meshkit.diagnosis.trace.exposed.exposed_findings import find_causes, find_foreign
from meshkit.diagnosis.trace.follow_ups import cluster_steps, network_steps
from meshkit.diagnosis.trace.follow_ups.follow_up_runner import Origins, Step, follow_up, identify
from meshkit.diagnosis.trace.mesh.collect.path_end_reader import read_sockets
from meshkit.diagnosis.trace.plain.network_policies import Flow, Party
from meshkit.mesh.checks import server_checks
from meshkit.mesh.checks.health_check import fill_placeholders as fill_check_placeholders
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, HTTPS_PORT, SERVER_SELECTOR, SERVERS
from meshkit.mesh.federation import slow_observations
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod.proxy_names import (
    MESH_PORT,
    POD_LABELS,
    PROXY,
    REFUSAL,
    REFUSED,
    SELECTOR,
    UNREACHABLE,
)


@dataclass(frozen=True)
class Subject:
    """A finding with the parts of the path that it concerns."""

    context: Context
    evidence: ExposedEvidence
    finding: Finding

    @property
    def side(self) -> Proxies:
        """The proxies at the finding's end of the path."""
        return self.evidence.destination if self.finding.hop in AT_DESTINATION else self.evidence.source

    @property
    def kube(self) -> Kube:
        """The client of that end's cluster."""
        return self.context.kube[self.side.place.datacenter]

    @property
    def proxies(self) -> list[Manifest]:
        """The pods of these proxies."""
        return list_manifests(self.side.pods)

    @property
    def pods(self) -> list[Manifest]:
        """The pods at the finding's hop. Of the application's pods, these are the affected ones if they are known."""
        if self.finding.hop != "service":
            return self.proxies
        application = self.evidence.application
        named = [pod for pod in application.pods if get_name(pod) == self.finding.subject]
        return named or application.find_pods(self.evidence.affected) or list(application.pods)

    @property
    def destination(self) -> Destination:
        """The exposed Service with these pods."""
        spec = get_value(self.evidence.service, "spec") or {}
        number = self.evidence.path.port.port
        port: Manifest = next((each for each in spec.get("ports") or () if each["port"] == number), {})
        return Destination(selector=spec.get("selector") or {}, target_port=port.get("targetPort"), pods=self.pods)


TLS_RECORDS = (b"\x15\x03", b"\x16\x03")
"""The start of an alert and of a handshake message (RFC 8446, section 5.1)."""
TLS_S = 2.0


def _explain_selector(subject: Subject) -> Conclusion | None:
    """Return why the Service selects no pod."""
    destination = subject.destination
    if not destination.selects_no_pod:
        return None
    kube = subject.kube
    namespace = subject.evidence.path.home.namespace
    command = kubectl(kube.context, namespace)
    for kind in ("Deployment", "StatefulSet"):
        for workload in destination.select_workloads(kube.list(kind, namespace)):
            fix = f"find out why it creates no pod: {command} describe {kind.lower()} {get_name(workload)}"
            unknown = Conclusion(f"the selector matches {kind} {get_name(workload)}", fix)
            return cluster_steps.explain_replicas(kube, kind, workload) or unknown
    wanted = destination.selector.items()
    labels = [get_labels(pod).items() for pod in kube.list("Pod", namespace, only=("metadata",))]
    missing = min((wanted - each for each in labels), key=len, default=wanted)
    if not missing:
        return None
    text = f"the selector matches no pod or workload, because of {', '.join(sorted(map('='.join, missing)))}"
    return Conclusion(text, f"correct the Service's selector. List the labels: {command} get pods --show-labels")


def _explain_port_name(subject: Subject) -> Conclusion | None:
    """Return a target port whose name no pod has."""
    destination = subject.destination
    if not destination.lacks_named_port:
        return None
    return Conclusion(f"no pod has a port with the name {destination.target_port}", "correct targetPort in the Service")


def _explain_unready(subject: Subject) -> Conclusion | None:
    """Return why no pod is ready. A running member may wait for peers that can't reach it until it is ready."""
    evidence = subject.evidence
    if not subject.destination.has_only_unready_pods:
        return None
    if exited := cluster_steps.explain_exit(subject.kube, subject.pods):
        return exited
    found = cluster_steps.explain_unready(subject.kube, subject.pods)
    is_running = any(get_value(pod, "status.phase") == "Running" for pod in subject.pods)
    if found and is_running and evidence.path.exposure.member and not evidence.publishes_unready:
        return Conclusion(found.text)
    return found


def _explain_listener(subject: Subject) -> Conclusion | None:
    """Compare the target port with the sockets of a pod that refuses connections."""
    refusing = [at for at, result in subject.evidence.connections.items() if result == REFUSED]
    found = subject.evidence.application.find_pods(refusing[:1])
    if not found:
        return None
    pod = parse_pod(found[0])
    port = int(refusing[0].rpartition(":")[2])
    destination = Destination(address=pod.address, port=port, listeners=read_sockets(subject.kube, pod).listeners)
    if destination.is_listening:
        return Conclusion(f"pod {pod.name} listens on port {port}")
    if destination.listens_at_other_address:
        text = f"pod {pod.name} listens only on {', '.join(destination.bound_addresses)}"
        return Conclusion(text, "let the application listen on 0.0.0.0")
    others = destination.reachable_ports
    if not others:
        command = f"{kubectl(subject.kube.context, pod.namespace)} logs {pod.name} --all-containers --tail 50"
        return Conclusion(
            f"pod {pod.name} listens on no port", f"start the application's server. Read its log: {command}"
        )
    text = f"pod {pod.name} doesn't listen on port {port}, but on {', '.join(map(str, others))}"
    return Conclusion(text, _create_port_fix(subject, port, others))


def _create_port_fix(subject: Subject, port: int, others: list[int]) -> str:
    """Return a fix that changes the Service only if that can't break working pods or the clients of a member."""
    evidence = subject.evidence
    path = evidence.path
    if path.exposure.member or set(evidence.connections.values()) != {REFUSED}:
        return f"let the application listen on port {port}"
    command = kubectl(subject.kube.context, path.home.namespace)
    name = path.exposure.service
    if len(others) > 1 or len(get_value(evidence.service, "spec.ports") or ()) > 1:  # such as a port for metrics
        fix = f"set targetPort in Service {name} to the application's port"
        return f"{fix}. Show the Service's ports: {command} describe service {name}"
    patch = json.dumps({"spec": {"ports": [{"port": path.port.port, "targetPort": others[0]}]}})
    return f"correct the target port: {command} patch service {name} -p {shlex.quote(patch)}"


def _explain_application_policies(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies between the proxies and the application."""
    evidence = subject.evidence
    addresses = evidence.affected or evidence.application.addresses
    if not addresses:
        return None
    port = int(addresses[0].rpartition(":")[2])
    otherwise = network_steps.create_plugin_fix(subject.kube) if evidence.affected else ""
    return network_steps.explain_policies(subject.kube, subject.proxies, subject.pods, port, otherwise)


def explain_tls(subject: Subject) -> Conclusion | None:
    """Return whether a pod that closes HTTP connections answers the start of a TLS handshake."""
    path = subject.evidence.path
    addresses = subject.evidence.affected or subject.evidence.application.addresses
    found = subject.evidence.application.find_pods(addresses[:1])
    if not found:
        return None
    port = int(addresses[0].rpartition(":")[2])
    reply = subject.kube.loopback_send(get_name(found[0]), path.home.namespace, port, _create_client_hello(), TLS_S)
    if not reply.data.startswith(TLS_RECORDS):
        return Conclusion("the port doesn't answer TLS either")
    fix = f"let callers use TLS, and repeat the exposure with --protocol {path.port.port}=tcp"
    if path.exposure.is_shared:
        fix = f"let callers use TLS, and remove appProtocol from port {path.port.port} of the Service"
    return Conclusion("the port expects TLS", "expose a port without TLS" if path.exposure.jwt else fix)


def _create_client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), outgoing, server_hostname="localhost"
        ).do_handshake()
    return outgoing.read()


def _explain_import(subject: Subject) -> Conclusion | None:
    """Tell DNS from kube-proxy and from the pod network, with connections that bypass them."""
    side = subject.side
    path = subject.evidence.path
    cluster_ip = get_value(side.services.get(path.exposure.import_name), "spec.clusterIP")
    if not cluster_ip or not side.ready:
        return None
    port = path.port.proxy_port
    denial = network_steps.explain_policies(subject.kube, subject.proxies, subject.proxies, port)
    if denial and denial.fix:
        return Conclusion(denial.text, "restore the proxies' NetworkPolicy: meshkit federate")
    service = f"{cluster_ip}:{path.port.port}"
    direct = [f"{pod.address}:{port}" for pod in side.pods if pod.ready]
    results = namespace_proxies.connect(subject.context, side, [service, *direct])
    opened = {at for at, result in results.items() if result == CONNECTED or result.startswith(REFUSAL)}
    if failed := [each for each in direct if each not in opened]:
        return Conclusion(
            f"connections to the proxy at {failed[0]} fail too", network_steps.create_plugin_fix(subject.kube)
        )
    if service in opened and (subject.evidence.succeeded or subject.evidence.entrance == CONNECTED):
        return Conclusion("the name and the Service's address worked during this trace")
    if service in opened:
        text = "connections to the Service's address succeed, so DNS fails"
        found = network_steps.explain_dns(subject.kube) or Conclusion("")
        fix = REPAIR_ZONE if path.exposure.is_shared else "repair the cluster's DNS"
    else:
        text = "connections to the proxies' pods succeed, so the Service's address fails"
        found = network_steps.explain_kube_proxy(subject.kube) or Conclusion("")
        fix = "repair kube-proxy or its replacement"
    return Conclusion("; ".join(filter(None, (text, found.text))), found.fix or fix)


def _allow_egress(subject: Subject) -> Conclusion | None:
    """Return the NetworkPolicy that lets the calling workload reach the proxies."""
    path = subject.evidence.path
    if not path.workload:
        return None
    labels = namespace_proxies.read_labels(subject.context, path.origin, path.workload)
    client = Party("", {"metadata": {"name": path.workload, "namespace": path.origin.namespace, "labels": labels}})
    selectors = [{"matchLabels": POD_LABELS}]
    servers = [replace(each, selectors=selectors) for each in network_steps.read_parties(subject.kube, subject.proxies)]
    flows = [Flow(client, each, path.port.proxy_port) for each in servers]
    found = network_steps.explain_flows(subject.kube, flows)
    return Conclusion("", found.fix) if found else None


def _explain_lookups(subject: Subject) -> Conclusion | None:
    """Return the fix for the cluster's DNS if the proxies can't resolve names. The import's finding has the reason."""
    found = network_steps.explain_dns(subject.kube) if subject.side.has_failed_lookups else None
    return Conclusion("the cluster's DNS fails", found.fix) if found and found.fix else None


def _explain_consul(subject: Subject) -> Conclusion | None:
    """Return why the proxies can't reach the Consul servers."""
    kube = subject.kube
    namespace = subject.context.get_cluster(subject.side.place.datacenter).namespace
    for volume in slow_observations.find_full_volumes(kube, namespace):
        if volume.is_certain:
            problem = server_checks.describe_volume(subject.side.place.datacenter, volume)
            return Conclusion(problem.text, fill_check_placeholders(problem.fix, kube.context, namespace))
    servers = list_pods(kube, namespace, SERVER_SELECTOR)
    unready = cluster_steps.explain_workload(kube, Ref("StatefulSet", SERVERS, namespace), SERVER_SELECTOR)
    return unready or network_steps.explain_policies(kube, subject.proxies, servers, HTTPS_PORT)


def _compare_callers(subject: Subject) -> Conclusion | None:
    """Return the calling proxies that get no response, if others get one."""
    evidence = subject.evidence
    there = evidence.path.server.datacenter
    reports = zip(evidence.source.serving, evidence.imports, strict=True)
    states = {pod: each[there]["state"] for pod, each in reports if there in each}
    failing = [pod for pod in subject.proxies if states.get(get_name(pod)) == UNREACHABLE]
    working = [pod for pod in subject.proxies if states.get(get_name(pod), UNREACHABLE) != UNREACHABLE]
    if not failing or not working:
        return None
    parts = (f"this affects only pod {', '.join(map(get_name, failing))}", describe_shared(failing, working))
    return Conclusion("; ".join(filter(None, parts)))


def _explain_departure(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies between the calling proxies and their mesh gateway."""
    gateways = subject.evidence.gateway_pods.get(subject.evidence.path.caller.datacenter, ())
    return network_steps.explain_policies(subject.kube, subject.proxies, gateways, GATEWAY_CONTAINER_PORT)


def _explain_arrival(
    subject: Subject, otherwise: str = "look for problems of the gateways and the servers: meshkit check --deep"
) -> Conclusion | None:
    """Evaluate the NetworkPolicies in front of the destination's proxies."""
    evidence = subject.evidence
    there = evidence.path.server.datacenter
    clients = evidence.gateway_pods.get(there, ()) if evidence.path.crosses else subject.proxies
    servers = list_manifests(evidence.destination.pods)
    return network_steps.explain_policies(subject.context.kube[there], clients, servers, MESH_PORT, otherwise)


def _quote_task(task: str, fix: str, subject: Subject) -> Conclusion | None:
    """Return the error of one of the agents' tasks."""
    errors = sorted(page["errors"][task] for page in subject.side.pages.values() if task in page["errors"])
    return Conclusion(f"the proxies report: {errors[0]}", fix) if errors else None


def _explain_proxy_limits(subject: Subject) -> Conclusion | None:
    """Read the proxies again, because their agents notice a refusal only at their next reading of the counters."""
    path = subject.evidence.path
    sides = namespace_proxies.read_places(subject.context, (path.caller, path.server))
    current = replace(subject.evidence, source=sides[path.caller], destination=sides[path.server])
    limits = (each for each in find_causes(current) if each.code in REACHED_LIMITS)
    return next((Conclusion(each.text, each.fix) for each in limits), None)


def _explain_gateway_limits(subject: Subject) -> Conclusion:
    """Return the limit at which a gateway on the path has refused connections."""
    for datacenter, pods in subject.evidence.gateway_pods.items():
        for pod in filter(is_ready, pods):
            if refusal := _read_refusal(subject.context.kube[datacenter], pod):
                text = f"since its start, pod {get_name(pod)} in {datacenter} has {refusal}"
                return Conclusion(text, f"run more mesh gateways in {datacenter}, with --gateways")
    command = fill_placeholders(LOGS, {"kubectl": kubectl(subject.side.context, subject.side.place.namespace)})
    fix = f"find the closed connection in the proxies' log: {command}"
    return Conclusion("meshkit found no proxy or gateway at a limit", fix)


def _read_refusal(kube: Kube, pod: Manifest) -> str:
    paths = (envoy_admin.REFUSAL_STATS, envoy_admin.CLUSTERS)
    stats, clusters = kube.loopback_get(get_name(pod), pod["metadata"]["namespace"], envoy_admin.ADMIN_PORT, paths)
    try:
        return next(
            envoy_admin.describe_refusals(envoy_admin.parse_counters(stats), envoy_admin.parse_document(clusters)), ""
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise MeshkitError(f"can't read the response of pod {get_name(pod)}") from error


def _explain_exit(subject: Subject) -> Conclusion | None:
    return cluster_steps.explain_exit(subject.kube, subject.pods)


def _explain_proxies(subject: Subject) -> Conclusion | None:
    if subject.side.withdrawn:  # only a crash is more exact than the proxy's own reason
        return cluster_steps.explain_exit(subject.kube, [pod.manifest for pod in subject.side.pods if not pod.ready])
    return cluster_steps.explain_workload(
        subject.kube, Ref("Deployment", PROXY, subject.side.place.namespace), SELECTOR
    )


def _explain_delay(subject: Subject) -> Conclusion | None:
    if subject.finding.hop == "lookup":
        return network_steps.explain_dns(subject.kube)
    return cluster_steps.explain_throttling(subject.kube, subject.pods[: cluster_steps.MAX_EXAMINED_PODS])


def _explain_blocked_path(subject: Subject) -> Conclusion | None:
    """Return the NetworkPolicy that blocks the path, if there is one."""
    at_source = replace(subject, finding=replace(subject.finding, hop="source sidecar"))
    found = _explain_departure(at_source) or _explain_arrival(at_source, otherwise="")
    return found if found and found.fix else None


def _quote_log(subject: Subject, pattern: str = "") -> Conclusion | None:
    return cluster_steps.quote_problem(subject.kube, subject.pods, pattern)


def _quote_application(subject: Subject) -> Conclusion | None:
    """Replace the advice to read a log that is empty. This must be the last step, because a fix ends the steps."""
    if subject.finding.hop != "service":
        return None
    fix = f"list the failed and slow requests: meshkit traffic {subject.evidence.path.exposure.full_name} --requests"
    is_about_log = bool(subject.finding.subject)  # only the fixes that read the application's log have one
    return cluster_steps.quote_problem(subject.kube, subject.pods, otherwise=fix if is_about_log else "")


STEPS: dict[str, Sequence[Callable[[Subject], Conclusion | None]]] = {
    "application_closes": (_explain_exit, explain_tls, _quote_application),
    "application_errors": (_quote_application,),
    "application_no_pods": (_explain_selector, _explain_port_name, _explain_unready),
    "application_refuses": (_explain_exit, _explain_listener, _explain_application_policies),
    "application_slow": (_explain_delay, _quote_application),
    "application_unreachable": (_explain_application_policies,),
    "caller_egress_denied": (_allow_egress,),
    "exposure_slow": (_explain_delay,),
    "gateway_connections_failing": (_explain_blocked_path,),
    "import_unreachable": (_explain_import,),
    "jwt_keys_missing": (partial(_quote_task, "jwt", "correct this error, or pass the keys with --jwt-keys"),),
    "proxies_certificate_expired": (partial(_quote_task, "consul", ""), _explain_consul),
    "proxies_config_rejected": (partial(_quote_log, pattern="rejected"),),
    "proxies_connection_closed": (_explain_proxy_limits, _explain_gateway_limits),
    "proxies_connections_failing": (_explain_blocked_path,),
    "proxies_consul_failed": (_explain_lookups, _explain_consul),
    "proxies_envoy_silent": (_explain_delay,),
    "proxies_no_response": (_compare_callers, _explain_departure, _explain_arrival),
    "proxies_not_ready": (_explain_proxies,),
    "proxies_relay_silent": (_explain_exit, _explain_delay),
    "proxies_task_failed": (_explain_lookups,),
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
    if find_foreign(evidence, finding):  # these pods need no repair
        return []
    subject = Subject(context, evidence, finding)
    return [partial(step, subject) for step in STEPS.get(finding.code, ()) if not subject.side.error]
