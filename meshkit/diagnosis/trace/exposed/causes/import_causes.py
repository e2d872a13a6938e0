"""Detect why a caller's requests are not sent, go to another datacenter or are denied.

A request needs an imported Service that leads to the proxies, and NetworkPolicies that let it reach them. The proxies
then choose a datacenter, whose gateways need a route from the Consul catalog. Last, the destination's proxies check
the intention and the JWT. If the user may not read that end, the trace notes that the path continues.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from meshkit.base.config.wording import format_names
from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.base.model.exposure import PODS_SUFFIX
from meshkit.base.model.federation import format_range
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.exposed.causes.symptom_causes import IMPORT_UNREACHABLE, is_fault
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, ExposedEvidence
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.services.exports.pod.export_entries import ALLOWED_ANNOTATION, CLUSTERS_ANNOTATION, RANGES_ANNOTATION
from meshkit.services.expose import headless_members, isolation_outcomes
from meshkit.services.expose.planning.exposure_objects import is_own, is_own_service
from meshkit.services.expose.planning.service_specs import is_headless
from meshkit.services.expose.pod.proxy_names import DRAINED, MESH_PORT, NO_KEYS, NOT_ADMITTED, POD_LABELS, PROXY

HEAL = "restore the objects of the Service's release: {heal}"
NOT_EXPOSED = "caller_not_exposed"
EGRESS_DENIED = "caller_egress_denied"
ALLOW_SHARED = "allow egress to namespace meshkit-system, without ports: {kubectl_origin} describe networkpolicies"
REPAIR_ZONE = "restore the DNS server for exported Services, and the forwarding of its zone: meshkit federate"
MAX_NODES = 5

ROUTING = Causes[ExposedEvidence]("lookup")


@ROUTING.add(
    NOT_EXPOSED,
    "the Service is not exposed to the source's namespace",
    symptom="the name doesn't resolve in the source's namespace",
    evidence="the namespace is not among the exposure's callers",
    fix="add the caller: {expose} --to {caller}",
)
def _detect_unlisted(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    if not path.is_exposed and path.exposure.is_shared:
        yield _explain_unlisted_export(evidence)
    elif not path.is_exposed:
        text = f"{path.exposure.hostname} is exposed only to {', '.join(map(str, path.exposure.callers))}"
        fix = "expose the Service under a name that is free in this namespace: {expose}-mesh --to {caller}"
        yield Problem(text, fix=fix if path.exposure.hostname in evidence.source.services else "")


def _explain_unlisted_export(evidence: ExposedEvidence) -> Problem:
    exposure = evidence.path.exposure
    origin = evidence.path.origin
    command = kubectl(evidence.destination.context, exposure.namespace)
    if origin.namespace not in exposure.allowed:
        names = ",".join((*exposure.allowed[1:], origin.namespace))
        fix = f"{command} annotate --overwrite serviceexport {exposure.service} {ALLOWED_ANNOTATION}={names}"
        text = f"ServiceExport {exposure.full_name} admits only namespace {' and '.join(exposure.allowed)}"
        return Problem(text, fix=f"admit namespace {origin.namespace} too: {fix}")
    text = f"{origin.datacenter} doesn't import {exposure.full_name}"
    if evidence.path.obstacle == "export":
        fix = f"add {origin.datacenter} to the annotation: {command} edit serviceexport {exposure.service}"
        return Problem(f"{text}, because of the annotation {CLUSTERS_ANNOTATION}", fix=fix)
    if evidence.path.obstacle == "operator":
        fix = f"add {exposure.namespace} to exportNamespaces in mesh.yaml, then run: meshkit federate -f mesh.yaml"
        return Problem(f"{text}, because the operator hasn't selected its namespace there", fix=fix)
    if evidence.path.obstacle == "namespace":
        fix = f"create the namespace: {{kubectl_all}} create namespace {exposure.namespace}"
        return Problem(f"{text}, because it has no namespace {exposure.namespace}", fix=fix)
    return Problem(f"{text} yet", fix="check the controllers: meshkit check")


@ROUTING.add(
    "import_missing",
    "the imported Service is missing or doesn't lead to the proxies",
    symptom="the name doesn't resolve, or connections fail",
    evidence="the Service in the caller's namespace differs from the one that meshkit created",
    fix="restore the Service: {restore}",
)
def detect_wrong_import(evidence: ExposedEvidence) -> Problems:
    """Yield the reason why the imported Service doesn't lead to the proxies."""
    path = evidence.path
    name = path.exposure.import_name
    if not path.is_exposed or evidence.source.error or not path.exposure.split():
        return
    found = evidence.source.services.get(name)
    targets = {each["port"]: each.get("targetPort") for each in get_value(found, "spec.ports") or ()}
    is_entrance = (
        get_value(found, "spec.selector") == POD_LABELS and targets.get(path.port.port) == path.port.proxy_port
    )
    if path.exposure.is_routed(path.caller):
        yield from _detect_wrong_route(evidence, exists=found is not None, is_entrance=is_entrance)
    elif found is None:
        yield Problem(f"{path.caller} has no Service {name}")
    elif not is_own(found):
        fix = "rename or delete that Service, then run: {restore}"
        yield Problem(f"meshkit did not create Service {name} in {path.caller}", fix=fix)
    elif not is_own_service(found):
        yield _describe_replaced_import(evidence)
    elif not is_entrance:
        fix = f"re-create the Service: {{kubectl}} delete service {name} && {{restore}}"
        if path.exposure.is_shared:  # the controller corrects its own Services
            fix = ""
        yield Problem(f"the selector or a port of Service {name} in {path.caller} was changed", fix=fix)
    elif path.exposure.member and not path.exposure.is_shared:
        yield from _detect_wrong_record(evidence, found["spec"]["clusterIP"])


def _detect_wrong_route(evidence: ExposedEvidence, *, exists: bool, is_entrance: bool) -> Problems:
    path = evidence.path
    name = path.exposure.hostname
    if path.exposure.release:
        if not exists:
            yield Problem(f"{path.caller} has no Service {name}", fix=HEAL)
        elif not is_entrance:
            yield Problem(f"Service {name} in {path.caller} doesn't lead to the proxies", fix=HEAL)
    elif not exists:
        fix = "import the name instead: {expose} --to {caller}"
        yield Problem(f"the taken-over Service {name} in {path.caller} was deleted", fix=fix)
    elif not is_entrance:
        fix = "take it over again, and then copy its selector and target ports to your manifest: {restore}"
        yield Problem(f"the takeover of Service {name} in {path.caller} was reverted, or is unfinished", fix=fix)
    elif name + PODS_SUFFIX not in evidence.source.services:
        yield Problem(f"Service {name}{PODS_SUFFIX} in {path.caller} was deleted, so the proxies can't find its pods")


def _describe_replaced_import(evidence: ExposedEvidence) -> Problem:
    path = evidence.path
    name = path.exposure.import_name
    fix = f"if the Service is yours, delete its exposure. Otherwise, re-create it: {{kubectl}} delete service {name}"
    if not path.exposure.is_shared:  # the controller re-creates its own Services
        fix += " && {restore}"
    return Problem(f"Service {name} in {path.caller} was replaced, or its selector was changed", fix=fix)


def _detect_wrong_record(evidence: ExposedEvidence, address: str) -> Problems:
    path = evidence.path
    exposure = path.exposure
    records = evidence.source.records.get(exposure.name)
    found = evidence.source.services.get(exposure.hostname)
    if found is None:
        yield Problem(f"{path.caller} has no Service {exposure.hostname}")
    elif not is_own_service(found) or found["spec"].get("selector"):
        fix = "rename that Service, or else end the exposure: meshkit expose delete {name} --to {caller}"
        yield Problem(
            f"another Service has replaced the imported Service {exposure.hostname} in {path.caller}", fix=fix
        )
    elif records is not None and records.get(exposure.member) != address:
        yield Problem(f"the EndpointSlice of Service {exposure.hostname} in {path.caller} is missing or outdated")


@ROUTING.add(
    "members_outdated",
    "a headless Service has other members than its exposure",
    symptom="the names of new members don't resolve in other clusters, and DNS still lists removed members",
    evidence="the Service's StatefulSets and pods have other hostnames than the stored exposure",
    fix="update the members: {restore}",
    severity="warning",
)
def _detect_outdated_members(evidence: ExposedEvidence) -> Problems:
    exposure = evidence.path.exposure
    if exposure.is_shared:
        return
    service = evidence.destination.services.get(exposure.service)
    if service and not evidence.path.host and is_headless(service) != exposure.headless:
        text = f"Service {exposure.service} in {evidence.path.server} {headless_members.describe_change(exposure)}"
        yield Problem(
            text, fix="restore the Service, or delete the exposure and create it again: meshkit expose delete {name}"
        )
    if (current := evidence.destination.members.get(exposure.name)) is None:
        return
    if missing := headless_members.sort({*current} - {*exposure.hostnames}):
        yield Problem(f"these members of {exposure.hostname} are not exposed: {headless_members.describe(missing)}")
    if gone := headless_members.sort({*exposure.hostnames} - {*current}):
        yield Problem(f"these exposed members of {exposure.hostname} don't exist: {headless_members.describe(gone)}")


@ROUTING.add(
    "port_changed",
    "the exposed Service has another port number than its exposure",
    symptom="callers in the mesh must keep using the old number, and calls to the new number fail",
    evidence="the Service's port with the exposed port's name has another number",
    fix="restore the Service's old number. Or change the callers to the new number, and then run: {expose} {ports}",
    severity="warning",
)
def _detect_changed_port(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    exposure = path.exposure
    service = evidence.destination.services.get(exposure.service)
    if not service or path.host or exposure.headless or exposure.release or exposure.is_shared:
        return
    numbers = {each.get("name", ""): each["port"] for each in service["spec"].get("ports", ())}
    if numbers.get(path.port.name, path.port.port) != path.port.port:
        new = [(numbers.get(each.name, each.port), each.protocol) for each in exposure.ports]
        options = " ".join(f"--port {number} --protocol {number}={protocol}" for number, protocol in new)
        text = (
            f"Service {exposure.service} in {path.server} has port {numbers[path.port.name]}, "
            f"but callers must use {path.address}"
        )
        yield Problem(text, names={"ports": options})


@ROUTING.add(
    IMPORT_UNREACHABLE,
    "pods can't connect to the imported Service",
    symptom="the name doesn't resolve, or connections fail although the proxies are ready",
    evidence="a proxy's pod can't resolve the Service's name, or can't connect to its address",
    fix="check the cluster's DNS and kube-proxy: {kubectl_all} -n kube-system get pods",
    severity="suspected",
    explained_by=is_fault,
)
def _detect_dead_import(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    reported = (page["name_failures"].get(path.key) for page in evidence.source.serving.values())
    failure = next((each for each in reported if each), CONNECTED)
    if failure.startswith(NOT_ADMITTED):
        fix = "check the network between the nodes, or restore the proxies' NetworkPolicy: {restore}"
        yield Problem(f"a pod in {path.caller} can't connect to {path.address}: {failure}", fix=fix)
    elif (result := evidence.entrance or failure) != CONNECTED:
        fix = REPAIR_ZONE if path.exposure.is_shared and "name" in result.lower() else ""
        yield Problem(f"a pod in {path.caller} can't connect to {path.address}: {result}", fix=fix)


@ROUTING.add(
    EGRESS_DENIED,
    "NetworkPolicies don't let the workload connect to the proxies",
    symptom="the workload's connections time out if the cluster enforces NetworkPolicies",
    evidence="policies limit the workload's egress, and none of their rules matches the proxies and their port",
    fix="add an egress rule for pods with the label meshkit.dev/proxy=true, without ports, to one of the policies: "
    "{kubectl_origin} describe networkpolicies",
    is_about_callers=True,
)
def _detect_egress(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    if not evidence.blocking or not path.is_exposed:
        return
    text = (
        f"no rule of NetworkPolicy {', '.join(evidence.blocking)} lets {path.workload or 'any pod'} connect to the "
        f"proxies in namespace {path.caller.namespace}, which listen on other ports than the Service"
    )
    fix = ALLOW_SHARED if path.exposure.is_shared else ""
    outcome = isolation_outcomes.get_outcome(path.exposure, path.caller, evidence.source.isolation or {})
    if outcome == isolation_outcomes.OPEN:
        yield Problem(f"{text}; the cluster may not enforce NetworkPolicies", fix=fix, severity="warning")
    else:
        yield Problem(text, fix=fix)


@ROUTING.add(
    "caller_node_denied",
    "the proxies' NetworkPolicy doesn't admit a workload with hostNetwork",
    symptom="the workload's connections time out, unless they reach a proxy on its own node",
    evidence="the workload's pods have their nodes' addresses, and no allowed range contains these",
    fix="admit the nodes' addresses with --allow-range, or with the ServiceExport's annotation " + RANGES_ANNOTATION,
    is_about_callers=True,
)
def _detect_denied_nodes(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    if not evidence.denied_nodes or not path.is_exposed:
        return
    text = (
        f"{path.workload} uses hostNetwork, and NetworkPolicy {path.caller.namespace}/{PROXY} admits "
        f"{format_names(evidence.denied_nodes, MAX_NODES)} only at proxies on the same node"
    )
    fix = create_range_fix(path, evidence.destination.context, evidence.denied_nodes)
    outcome = isolation_outcomes.get_outcome(path.exposure, path.caller, evidence.source.isolation or {})
    if outcome == isolation_outcomes.OPEN:
        yield Problem(f"{text}; the cluster may not enforce NetworkPolicies", fix=fix, severity="warning")
    else:
        yield Problem(text, fix=fix)


def create_range_fix(path: ExposedPath, context: str, nodes: Sequence[str]) -> str:
    """Return the fix that admits nodes, and keeps the earlier ranges. ``context`` is that of the serving cluster."""
    exposure = path.exposure
    added = map(format_range, nodes) if len(nodes) <= MAX_NODES else ["NODE_SUBNET"]
    ranges = list(dict.fromkeys((*exposure.allowed_ranges, *added)))
    advice = "admit the caller's nodes, or their subnet if nodes change"
    if exposure.is_shared:
        annotation = f"{RANGES_ANNOTATION}={','.join(ranges)}"
        command = f"{kubectl(context, exposure.namespace)} annotate --overwrite serviceexport {exposure.service}"
        where = ", in each cluster that exports the Service" if len(exposure.sources) > 1 else ""
        return f"{advice}{where}: {command} {annotation}"
    if exposure.release:
        return f"{advice}. In app.yaml, set allowNamespaces, and allowRanges to {', '.join(ranges)}. Then deploy again"
    services = " ".join(exposure.arguments)
    options = " ".join(f"--allow-range {each}" for each in ranges)
    return f"{advice}: meshkit expose create {services} --as {exposure.hostname} {options}"


@ROUTING.add(
    "exposure_drained",
    "the destination's datacenter is drained",
    symptom="requests go to another datacenter, or fail if no other datacenter is ready",
    evidence="the proxies report the state drained",
    fix="when the datacenter can take requests again, run: meshkit undrain {destination_dc} {exposure}",
)
def _detect_drained(evidence: ExposedEvidence) -> Problems:
    if DRAINED in evidence.states:
        there = evidence.path.server.datacenter
        exposure = evidence.path.exposure
        pages = evidence.source.serving.values()
        only = next(
            (page["exclusive"][exposure.name] for page in pages if exposure.name in page.get("exclusive", ())), there
        )
        if only == there:
            yield Problem(f"{there} is drained for {exposure.hostname}", there, names={"exposure": exposure.full_name})
        else:
            reason = f"only {only} may serve" if only else "a switch is unfinished"
            fix = "switch to the cluster that should serve: meshkit shift {name} {destination_dc}=100 --at-once"
            yield Problem(f"{there} is switched off for {exposure.hostname}, because {reason}", there, fix=fix)


@ROUTING.add(
    "traffic_elsewhere",
    "another datacenter gets the caller's requests",
    symptom="the destination gets no requests or only a share, because of distance, health or weights",
    evidence="the caller's proxies report the datacenters that they use",
    fix="trace the path that the requests take: meshkit trace {caller} {other}",
    severity="note",
)
def _detect_elsewhere(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    others = [name for name in evidence.receivers if name != path.server.datacenter]
    if not others or not evidence.answer:
        return
    text = f"requests from {path.caller} go to {' and '.join(evidence.receivers)}"
    sites = (each.name for each in path.exposure.serving_sites if each.hub == others[0])
    names = {"other": f"{next(sites, f'{others[0]}/{path.home.namespace}')}/{path.address}"}
    if evidence.is_elsewhere and not evidence.succeeded:
        reason = evidence.error or f"HTTP status {evidence.answer['status']}"
        yield Problem(f"{text}, and the request failed: {reason}", names=names, severity="suspected")
    else:
        yield Problem(text, names=names)


@ROUTING.add(
    "proxies_not_registered",
    "the Consul catalog lacks the current address of an exposure's proxies",
    hop="destination gateway",
    symptom="callers in other datacenters can't reach the namespace",
    evidence="the catalog entry is missing, or its address is not that of the Service meshkit-proxy",
    fix="register the proxies again: {restore}",
)
def _detect_unregistered(evidence: ExposedEvidence) -> Problems:
    side = evidence.destination
    name = f"the identity {evidence.path.server}"
    if not evidence.path.crosses or side.instances is None or PROXY not in side.services:
        return
    address = get_value(side.services[PROXY], "spec.clusterIP")
    if not side.instances:
        yield Problem(f"{name} is not in the Consul catalog of {side.place.datacenter}")
    elif all((each.address, each.port) != (address, MESH_PORT) for each in side.instances):
        old = f"{side.instances[0].address}:{side.instances[0].port}"
        yield Problem(f"{name} is registered at {old}, but Service {PROXY} has {address}:{MESH_PORT}")


@ROUTING.add(
    "gateway_lacks_route",
    "a mesh gateway has no route to an exposure's proxies",
    hop="destination gateway",
    symptom="the gateway closes connections from other datacenters, while older routes keep working",
    evidence="the gateway's Envoy has no endpoint with the address that the catalog has for the proxies",
    fix="register the proxies again, and restart the gateway's pods only if the route is still missing: {restore}",
)
def _detect_missing_route(evidence: ExposedEvidence) -> Problems:
    side = evidence.destination
    if not evidence.path.crosses or not side.instances:
        return
    registered = {(each.address, each.port) for each in side.instances}
    pods = sorted(pod for pod, endpoints in evidence.gateways.items() if registered.isdisjoint(endpoints))
    if pods:
        yield Problem(
            f"the Consul catalog has the proxies of {side.place}, but gateway pod {', '.join(pods)} has no route there"
        )


DENIED = "exposure_denied"
JWT_REQUIRED = "jwt_required"
CONTINUES = "path_continues"
JWT_DENIED = "destination jwt_authn_access_denied"
ACCESS = Causes[ExposedEvidence]("destination sidecar")


@ACCESS.add(
    DENIED,
    "a denial or a missing intention keeps the caller from the Service",
    symptom="open connections are reset, and requests get HTTP status 403 or 503, or go to another datacenter",
    evidence="the destination's datacenter has a rule that denies the caller, or no intention between the proxies",
    fix="if the caller should have access again, lift the denial: meshkit allow {source} {destination}",
)
def _detect_denied(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    rules = evidence.destination.rules
    if rules is None or not path.is_exposed:
        return
    if block := evidence.block:
        text = f"{path.origin} may not call {path.exposure.target}, because of the rule: deny {shlex.join(block)}"
        yield Problem(text, names={"source": block.source, "destination": block.destination})
    elif not rules.has_intention(path.caller, path.server):
        text = f"no intention allows connections from {path.caller} to {path.server}"
        yield Problem(text, fix="restore the intention: {restore}")


@ACCESS.add(
    JWT_REQUIRED,
    "the exposure requires a JWT",
    symptom="requests without a valid JWT get HTTP status 401",
    evidence="the destination's proxy rejects the trace's request, which has no JWT",
    fix="send a JWT in the Authorization header of your requests. To trace with one, add --header @FILE",
    severity="note",
)
def _detect_jwt(evidence: ExposedEvidence) -> Problems:
    if evidence.needs_jwt and (jwt := evidence.path.exposure.jwt):
        yield Problem(f"requests need a JWT of {jwt.issuer}, so the request ended at the destination's proxy")


@ACCESS.add(
    "jwt_rejected",
    "the destination's proxy rejects the request's JWT",
    symptom="requests get HTTP status 401 or 403",
    evidence="the proxy reports why it rejects the JWT that you passed with --header",
    fix="send a valid JWT of {issuer}",
)
def _detect_rejected_jwt(evidence: ExposedEvidence) -> Problems:
    jwt = evidence.path.exposure.jwt
    if jwt and evidence.error.startswith(JWT_DENIED) and not evidence.needs_jwt and NO_KEYS not in evidence.states:
        reason = evidence.error.removeprefix(JWT_DENIED).strip("{}").replace("_", " ")
        audience = f" for the audience {' or '.join(jwt.audiences)}" if jwt.audiences else ""
        yield Problem(f"the proxy in {evidence.path.server} reports: {reason}", names={"issuer": jwt.issuer + audience})


@ACCESS.add(
    CONTINUES,
    "the path continues behind meshkit's proxies, where this trace can't follow it",
    symptom="a problem of the other cluster appears as a reset connection or an error of a proxy",
    evidence="the destination is an imported Service, and you can't read the federation or the serving namespace",
    fix="repeat the trace with access to the federation and the serving cluster",
    severity="note",
)
def _detect_unreadable_destination(evidence: ExposedEvidence) -> Problems:
    if evidence.answer and isinstance(evidence.destination.error, ForbiddenError):
        yield Problem(f"the path continues in {evidence.path.server}, which you may not read")
