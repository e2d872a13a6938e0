"""Detect why a name doesn't resolve, or resolves to the wrong address."""

from __future__ import annotations

import json
from dataclasses import replace

from meshkit.base.kubernetes import Manifest, get_name, is_ready, kubectl
from meshkit.base.model.federation import is_address
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoints import find_failing
from meshkit.diagnosis.trace.plain.causes.forwarders import detect_upstream_failing
from meshkit.diagnosis.trace.plain.causes.pod_states import describe_state
from meshkit.diagnosis.trace.plain.causes.policies import detect_denial
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation
from meshkit.diagnosis.trace.plain.pod.messages import NO_DATA, NXDOMAIN, Lookup

CAUSES = Causes[PlainEvidence]("dns")
SERVER_ERRORS = ("SERVFAIL", "REFUSED")
LOGS = "{kubectl_all} -n kube-system logs -l k8s-app=kube-dns --tail 50"


def _has_no_response(e: PlainEvidence) -> bool:
    """Return whether no DNS server responded. Without lookups, that is possible."""
    return not e.lookups or bool(e.failed_lookup and e.failed_lookup.error not in (NXDOMAIN, NO_DATA, *SERVER_ERRORS))


def _is_unknown(e: PlainEvidence) -> bool:
    """Return whether the name doesn't exist. Upstream servers don't matter for the name of a Service."""
    if _is_upstream_fault(e):
        return False
    is_missing = not e.first.backend or (e.cluster_lookup and e.cluster_lookup.error == NXDOMAIN)
    errors = (NXDOMAIN, NO_DATA, *(SERVER_ERRORS if e.is_cluster_name and is_missing else ()))
    return bool(e.failed_lookup and e.failed_lookup.error in errors) and not _cluster_resolves(e)


def _is_upstream_fault(e: PlainEvidence) -> bool:
    return any(each.severity == "error" for each in detect_upstream_failing(e))


def _cluster_resolves(e: PlainEvidence) -> bool:
    return bool(e.cluster_lookup and e.cluster_lookup.addresses)


@CAUSES.add(
    "dns_blocked_by_policy",
    "a NetworkPolicy blocks the pod's DNS queries",
    symptom="names time out, while addresses may work",
    evidence="the DNS server doesn't respond, and no rule allows port 53",
    fix="allow DNS with the NetworkPolicy that the trace prints",
)
def _detect_dns_blocked_by_policy(e: PlainEvidence) -> Problems:
    for check in (e.dns.egress, e.dns.ingress):
        if check.verdict == "denied" and _has_no_response(e):
            yield detect_denial(check)


@CAUSES.add(
    "dns_no_endpoints",
    "the cluster's DNS Service has no ready pod",
    symptom="all names fail",
    evidence="the DNS server doesn't respond, and its Service has no ready endpoint",
    fix="start or repair the DNS pods: {kubectl_all} -n kube-system get deployments,pods",
)
def _detect_dns_no_endpoints(e: PlainEvidence) -> Problems:
    if (backend := e.dns.backend) and backend.is_empty and _has_no_response(e):
        stopped = [each for each in backend.workloads if each["spec"].get("replicas") == 0][:1]
        commands = [repairs.create_command(e.context, "scale", "deployment", each, "--replicas=1") for each in stopped]
        yield Problem(f"{backend} has no ready endpoint", fix=f"start a DNS pod: {commands[0]}" if commands else "")


@CAUSES.add(
    "dns_pod_settings",
    "the pod's DNS settings don't resolve the cluster's names",
    symptom="names fail in this pod, and work in others",
    evidence="the cluster's DNS Service resolves the full name, and the pod has other servers or search domains",
    fix="set dnsPolicy to {dns_policy} in the pod's template, without a dnsConfig",
)
def _detect_dns_pod_settings(e: PlainEvidence) -> Problems:
    spec = e.pod["spec"]
    wanted = "ClusterFirstWithHostNet" if spec.get("hostNetwork") else "ClusterFirst"
    # With the wanted policy, dnsConfig only adds servers, so it can't explain why the first server is silent.
    differs = spec.get("dnsPolicy") != wanted or (spec.get("dnsConfig") and not _has_no_response(e))
    if e.failed_lookup and _cluster_resolves(e) and differs:
        settings = f"dnsPolicy {spec.get('dnsPolicy')}"
        if spec.get("hostNetwork"):
            settings += " and hostNetwork"
        text = f"with {settings}, {describe_lookup(e.failed_lookup)}; the cluster's DNS Service resolves the name"
        fix = ""
        if e.workload and e.workload["kind"] != "Job":
            patch = json.dumps({"spec": {"template": {"spec": {"dnsPolicy": wanted, "dnsConfig": None}}}})
            command = repairs.create_command(e.context, "patch", e.workload["kind"], e.workload, "-p", patch)
            fix = f"use the cluster's DNS settings, which replaces the pods: {command}"
        yield Problem(text, names={"dns_policy": wanted}, fix=fix)


@CAUSES.add(
    "dns_alias_dangling",
    "an ExternalName Service refers to a name that doesn't resolve",
    symptom="the Service exists, but its name has no address",
    evidence="the DNS server responds without an address, and the Service has the type ExternalName",
    fix="correct the externalName: {kubectl} get service {service} -o yaml",
)
def _detect_dns_alias_dangling(e: PlainEvidence) -> Problems:
    if e.backend and (alias := e.backend.spec.get("externalName")) and e.failed_lookup and not _has_no_response(e):
        fix = "use a Service without a selector and an EndpointSlice, because externalName can't be an IP address"
        text = f"{e.backend} refers to {alias}; {describe_lookup(e.failed_lookup)}"
        yield Problem(text, fix=fix if is_address(alias) else "")


@CAUSES.add(
    "dns_pod_record_missing",
    "the Service publishes no name for this pod",
    symptom="a name such as db-0.db is unknown, although the Service exists",
    evidence="the pod is missing or not ready, or its hostname and subdomain don't form the name",
    fix="give the Service a ready pod with this hostname and subdomain: {kubectl} get pods,statefulsets",
)
def _detect_dns_pod_record_missing(e: PlainEvidence) -> Problems:
    service = e.parent
    name = e.target.host.partition(".")[0]
    if not service or service.pods is None or e.backend or _has_no_response(e) or _cluster_resolves(e):
        return
    names = {"kubectl": kubectl(service.context, service.namespace)}
    pod = next((each for each in service.pods if each["spec"].get("hostname", get_name(each)) == name), None)
    if not pod:
        if service.spec.get("clusterIP") == "None":
            fix = "use the name of an existing pod, or add replicas: {kubectl} get pods,statefulsets"
            yield Problem(f"{service} selects no pod with the hostname {name}", names=names, fix=fix)
    elif (other := pod["spec"].get("subdomain", "")) != service.name and (owners := _list_stateful_sets(pod)):
        fix = (
            f"delete StatefulSet {owners[0]} with --cascade=orphan, create it with serviceName {service.name}, and "
            "restart its pods; Kubernetes can't change that field"
        )
        yield Problem(f"StatefulSet {owners[0]} has the serviceName {other or 'none'}, not {service.name}", fix=fix)
    elif (pod["spec"].get("hostname"), pod["spec"].get("subdomain")) != (name, service.name):
        fix = "set these values as hostname and subdomain in the pod's spec"
        yield Problem(f"pod {get_name(pod)} needs the hostname {name} and the subdomain {service.name}", fix=fix)
    elif not is_ready(pod) and not service.spec.get("publishNotReadyAddresses"):
        command = repairs.set_service_field(service, "publishNotReadyAddresses", value=True)
        fix = f"make the pod ready; if it needs its name for that, publish unready pods: {command}"
        yield Problem(f"pod {get_name(pod)} {describe_state(pod)}", fix=fix)


def _list_stateful_sets(pod: Manifest) -> list[str]:
    return [each["name"] for each in pod["metadata"].get("ownerReferences") or () if each["kind"] == "StatefulSet"]


@CAUSES.add(
    "dns_name_unknown",
    "the name doesn't exist for the source pod",
    symptom="the application reports an unknown host",
    evidence="the DNS server has no address for the name with any search domain",
    fix="correct the name, or add the record to a zone that the cluster's DNS server can read",
)
def _detect_dns_name_unknown(e: PlainEvidence) -> Problems:
    is_empty = e.backend and not e.backend.is_external and not e.backend.ready  # a headless Service without pods
    if not e.failed_lookup or not _is_unknown(e) or is_empty or any(_detect_dns_pod_record_missing(e)):
        return
    text = describe_lookup(e.failed_lookup)
    fix = ""
    if e.backend:
        text = f"{text}, although {e.backend} exists"
        fix = f"repair the cluster's DNS, which lacks the Service's record: {LOGS}"
        if _has_wrong_domain(e.target.host, e.failed_lookup):
            fix = f"use the name {e.backend.name}.{e.backend.namespace}.svc, because the cluster has another domain"
    elif e.namesakes:
        context, namespace, name = e.namesakes[0].rsplit("/", 2)
        text += f"; similar Services: {', '.join(e.namesakes)}"
        fix = f"use the name {name}.{namespace}"
        if context != e.context:
            fix = "use an address that works across clusters; to find one, run: meshkit trace {caller} {destination}"
    yield Problem(text, fix=fix, names={"destination": f"{next(iter(e.namesakes), '')}:{e.target.port}"})


def _has_wrong_domain(host: str, lookup: Lookup) -> bool:
    """Return whether a Service's full name ends with another domain than the pod's search list."""
    domains = {name.removeprefix(f"{host}.svc.") for name in lookup.names if name.startswith(f"{host}.svc.")}
    return bool(domains) and host.partition(".svc.")[2] not in ("", *domains)


@CAUSES.add(
    "dns_server_error",
    "the DNS server returns an error for the name",
    symptom="the application reports a temporary failure in name resolution",
    evidence="all lookups end with SERVFAIL or REFUSED",
    fix=f"let the cluster's DNS forward this zone to a server that its pods can reach: {LOGS}",
    severity="suspected",
)
def _detect_dns_server_error(e: PlainEvidence) -> Problems:
    if e.failed_lookup and e.failed_lookup.error in SERVER_ERRORS and not _is_unknown(e):
        answers = e.forwarding.answers if e.forwarding else {}
        working = [
            f"its upstream {server} answers the source pod" for server, found in answers.items() if found[0].addresses
        ]
        yield Problem("; ".join((describe_lookup(e.failed_lookup), *working)))


@CAUSES.add(
    "dns_name_shadowed",
    "the pod's hosts file or a search domain hides the name's real address",
    symptom="the name works elsewhere, but not in this pod",
    evidence="the request succeeds at the address that DNS has for the name itself",
    fix="correct hostAliases in the pod's template, or end the name with a dot",
)
def _detect_dns_name_shadowed(e: PlainEvidence) -> Problems:
    if e.works_with(Variation.OTHER_ADDRESS):
        origin = "/etc/hosts" if e.lookups[0].from_hosts else f"with a search domain, {e.lookups[0].names[-1]}"
        fix = "correct hostAliases in the pod's template" if e.lookups[0].from_hosts else "end the name with a dot"
        working = e.variations[Variation.OTHER_ADDRESS][0].address
        problem = "whose certificate is invalid" if e.works else "which fails"
        if e.hidden_address:
            problem = f"which responds with {e.attempts[0]}"
        yield Problem(f"{origin} has {e.addresses[0]}, {problem}; DNS has {working}, which works", fix=fix)
    elif e.hidden_address and not e.lookups[0].from_hosts:
        text = (
            f"{e.lookups[0].names[-1]} at {e.addresses[0]} answers, but {e.target.host} itself has {e.hidden_address}"
        )
        yield Problem(f"with a search domain, {text}", fix="end the name with a dot", severity="warning")


@CAUSES.add(
    "dns_address_dead",
    "one of the name's addresses doesn't work",
    symptom="some requests fail or wait for a timeout",
    evidence="all requests to one address fail, and all requests to the others succeed",
    fix="remove the address from the DNS record, or trace it: meshkit trace {caller} {destination}",
    severity="suspected",
)
def _detect_dns_address_dead(e: PlainEvidence) -> Problems:
    if e.direct and find_failing(e):
        return  # the records of a headless Service only follow its endpoints
    dead = {each.address for each in e.failures}
    alive = {each.address for each in e.attempts if each.ok}
    if e.lookups and len(e.failures) > len(dead) and alive and not dead & alive:
        names = {"destination": str(replace(e.target, host=min(dead)))}
        yield Problem(f"{', '.join(sorted(dead))} fails ({e.failure}); {', '.join(sorted(alive))} works", names=names)


def describe_lookup(lookup: Lookup) -> str:
    """Return the servers, the name and the error of a failed lookup."""
    searched = f" with {len(lookup.names) - 1} search domains" if lookup.names[1:] else ""
    return f"asking {', '.join(lookup.servers)} for {min(lookup.names, key=len)}{searched} failed ({lookup.error})"
