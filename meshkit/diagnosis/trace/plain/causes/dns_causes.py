"""Detect why a name doesn't resolve, resolves to the wrong address, or resolves slowly or only sometimes.

The trace's own resolver shows each server and each search domain of a lookup. Asking the cluster's DNS Service for
the full name tells the pod's settings from a missing record. Asking each server to which that DNS forwards the name
finds one that fails or disagrees.

A MongoDB driver also resolves the names that a replica set advertises, so it can fail although a server answers.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.kubernetes import Manifest, get_name, is_ready, kubectl
from meshkit.base.model.federation import is_address
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.base.model.thresholds import SLOW_STEP_S
from meshkit.base.protocols.mongodb import UNCONFIGURED
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import describe_state, find_failing
from meshkit.diagnosis.trace.plain.causes.policy_causes import detect_denial
from meshkit.diagnosis.trace.plain.path_record import Forwarding, Phase, Variation
from meshkit.diagnosis.trace.plain.plain_arguments import is_private
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import NO_DATA, NXDOMAIN, Lookup

RESOLUTION = Causes[PlainEvidence]("dns")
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


@RESOLUTION.add(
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


@RESOLUTION.add(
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


@RESOLUTION.add(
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


@RESOLUTION.add(
    "dns_alias_dangling",
    "an ExternalName Service refers to a name that doesn't resolve",
    symptom="the Service exists, but its name has no address",
    evidence="the DNS server responds without an address, and the Service has the type ExternalName",
    fix="correct the externalName: {kubectl} get service {service} -o yaml",
    examines="service",
)
def _detect_dns_alias_dangling(e: PlainEvidence) -> Problems:
    if e.backend and (alias := e.backend.spec.get("externalName")) and e.failed_lookup and not _has_no_response(e):
        fix = "use a Service without a selector and an EndpointSlice, because externalName can't be an IP address"
        text = f"{e.backend} refers to {alias}; {describe_lookup(e.failed_lookup)}"
        yield Problem(text, fix=fix if is_address(alias) else "")


@RESOLUTION.add(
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


@RESOLUTION.add(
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


@RESOLUTION.add(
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


@RESOLUTION.add(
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


@RESOLUTION.add(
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


DELAYS = Causes[PlainEvidence]("dns")
SEARCH_S = 0.1


@DELAYS.add(
    "dns_unreliable",
    "some DNS queries fail or get no response within a second",
    symptom="some requests fail or take 5 seconds longer",
    evidence="repeated lookups have different results, or need retries",
    fix=f"add replicas or CPU to the DNS servers, which respond late or with errors: {LOGS}",
    severity="warning",
)
def _detect_dns_unreliable(e: PlainEvidence) -> Problems:
    bad = [each for each in e.lookups if each.error or each.silent]
    if e.failed_lookup:
        return
    # The first lookup can be slow once, because it fills caches.
    has_loss = any(each.has_lost_query for each in e.lookups[1:])
    if text := e.describe_watched(Phase.LOOKUP):
        yield Problem(text, fix=_advise_on_retries(e))
    elif len(bad) > 1 or has_loss or any(each.error for each in bad):
        why = bad[0].error or f"no response from {bad[0].silent[0]} within a second"
        text = f"{len(bad)} of {len(e.lookups)} lookups failed or needed a retry ({why})"
        yield Problem(text, fix=_advise_on_retries(e))


def _advise_on_retries(e: PlainEvidence) -> str:
    first, *others = next((each.servers for each in e.lookups if each.servers), [""])
    if others and all(each.addresses and set(each.silent) == {first} for each in e.lookups):
        return f"repair the pod's first name server {first}, or remove it from the DNS settings"
    dead = [server.text for server, found in e.name_servers.items() if all(each.error for each in found)]
    if 0 < len(dead) < len(e.name_servers):
        return f"repair {dead[0]}, which fails all queries from node {{node}}"
    if any(each.has_lost_query for each in e.lookups) or (e.watch and e.watch.has_lost_query):
        return "avoid the loss of UDP packets with a DNS cache on each node; most clients wait 5 seconds after a loss"
    return ""


@DELAYS.add(
    "dns_search_overhead",
    "each lookup tries the search domains before the name itself",
    symptom="lookups of external names are slow, and load the DNS servers",
    evidence="the name has fewer dots than ndots; this is only a note while it costs less than 100 ms",
    fix="end the name with a dot, or set the option ndots to 1 in the pod's dnsConfig",
    severity="warning",
)
def _detect_dns_search_overhead(e: PlainEvidence) -> Problems:
    best = min((each for each in e.lookups if each.addresses), key=lambda each: each.search_s, default=None)
    if best and best.names[1:] and best.names[-1] == e.target.host and not e.target.host.endswith(".cluster.local"):
        text = f"{len(best.names) - 1} other names are tried first, which takes {1000 * best.search_s:.0f} ms"
        yield Problem(text, severity="warning" if best.search_s > SEARCH_S else "note")


@DELAYS.add(
    "dns_slow",
    "lookups take more than half a second",
    symptom="each new connection is slow",
    evidence="even the fastest of the repeated lookups is slow",
    fix=f"add replicas or CPU to the DNS servers, or run a DNS cache on each node: {LOGS}",
    severity="warning",
)
def _detect_dns_slow(e: PlainEvidence) -> Problems:
    fastest_s = min((each.took_s for each in e.lookups if not each.silent), default=0)
    if not e.failed_lookup and fastest_s > SLOW_STEP_S:
        yield Problem(f"the fastest of {len(e.lookups)} lookups took {fastest_s:.1f} s")


FORWARDERS = Causes[PlainEvidence]("dns")


@FORWARDERS.add(
    "dns_upstream_failing",
    "a server to which the cluster's DNS forwards the name fails, or disagrees with the others",
    symptom="external names always or sometimes fail or are slow, while the names of Services work",
    evidence="the source pod asks each server in the settings of CoreDNS; this is only a note while CoreDNS avoids it",
    fix="repair {server}, or stop forwarding to it: {kubectl_all} -n kube-system get configmap {name} -o yaml",
)
def detect_upstream_failing(e: PlainEvidence) -> Problems:
    """Yield the faulty servers. If no server has the name, the name is wrong instead."""
    if not (forwarding := e.forwarding):
        return
    if e.failed_lookup and forwarding.egress.verdict == "denied":
        yield detect_denial(forwarding.egress, ", which is its upstream DNS server")
        return
    answers = forwarding.answers
    disagreeing = _find_disagreeing(forwarding)
    faults = {server: fault for server, found in answers.items() if (fault := _describe_fault(found))} | disagreeing
    if not faults:
        return
    good = [
        f"{server} returns {_describe_answer(found[0])}" for server, found in answers.items() if server not in faults
    ]
    results = "; ".join([*(f"{server} {fault}" for server, fault in faults.items()), *good])
    text = f"the cluster's DNS forwards {forwarding.name} to {', '.join(answers)}; {results}"
    names = {"server": f"DNS server {', '.join(faults)}", "name": forwarding.config_map}
    yield Problem(text, names=names, severity=_choose_severity(e, forwarding, disagrees=bool(disagreeing)))


def _choose_severity(e: PlainEvidence, forwarding: Forwarding, *, disagrees: bool) -> Severity:
    if e.failed_lookup:
        is_unknown = e.failed_lookup.error in (NXDOMAIN, NO_DATA) and not disagrees
        return "warning" if is_unknown else "error"
    if disagrees and e.failures and not any(map(is_private, e.addresses)):
        return "suspected"
    return "warning" if e.has_impaired_lookups or (disagrees and not forwarding.is_sequential) else "note"


def _describe_answer(lookup: Lookup) -> str:
    return lookup.error or ", ".join(lookup.addresses[:3])


def _describe_fault(lookups: Sequence[Lookup]) -> str:
    if all(each.error not in ("", NXDOMAIN, NO_DATA) for each in lookups):
        return f"fails ({lookups[0].error})"
    fastest_s = min(each.took_s for each in lookups)
    return f"takes {fastest_s:.1f} s" if fastest_s > SLOW_STEP_S else ""


def _find_disagreeing(forwarding: Forwarding) -> dict[str, str]:
    """Return the servers that lack the name or its private address. Public addresses often differ on purpose."""
    firsts = {server: found[0] for server, found in forwarding.answers.items()}
    addresses = [address for each in firsts.values() for address in each.addresses]
    disagreeing = {}
    for server, lookup in firsts.items():
        is_missing = addresses and lookup.error in (NXDOMAIN, NO_DATA)
        is_public = lookup.addresses and not any(map(is_private, lookup.addresses))
        if is_missing or (is_public and any(map(is_private, addresses))):
            disagreeing[server] = f"returns {_describe_answer(lookup)}"
    return disagreeing


MEMBERS = Causes[PlainEvidence]("dns")


@MEMBERS.add(
    "dns_srv_missing",
    "the host of a mongodb+srv:// URL has no SRV records",
    symptom="the driver reports that _mongodb._tcp doesn't exist",
    evidence="the host has an address, but the lookup of its SRV records fails",
    fix="name the Service's port mongodb, or use a mongodb:// URL",
)
def _detect_dns_srv_missing(e: PlainEvidence) -> Problems:
    if e.replica_set and e.replica_set.failed_srv and not e.failed_lookup:
        fix = "" if e.backend else "add the SRV records, or use a mongodb:// URL"
        yield Problem(describe_lookup(e.replica_set.failed_srv), fix=fix)


@MEMBERS.add(
    "member_name_unusable",
    "the replica set advertises a member under a name that the source can't use",
    symptom="the driver connects, and then reports an unknown host that is not in its URL",
    evidence="a name in the answer to hello is localhost, or belongs to no Service and doesn't resolve",
    fix="give the members names that all clients resolve with rs.reconfig(); to use only the URL's host, add "
    "directConnection=true",
)
def _detect_member_name_unusable(e: PlainEvidence) -> Problems:
    found = e.replica_set
    if not found or found.traced in found.seeds or found.traced not in found.advertised or e.works:
        return
    if e.is_loopback:
        yield Problem(f"{e.target.host} is the source pod itself")
    elif e.failed_lookup and not (e.parent or e.backend or e.failed_lookup.silent):
        yield Problem(describe_lookup(e.failed_lookup))


@MEMBERS.add(
    "member_primary_missing",
    "all members answer, but none is the primary of the URL's replica set",
    hop="application",
    symptom="the driver's server selection times out",
    evidence="the answers to hello name another replica set, no configuration, or no primary",
    fix="let a majority of the members reach each other; to find the broken path, trace this URL from a member's pod",
)
def _detect_member_primary_missing(e: PlainEvidence) -> Problems:
    found = e.replica_set
    if not found or found.has_primary or found.traced not in found.answers:
        return
    answer = found.answers[found.traced]
    text = ", ".join(f"{name} has {each.reply}" for name, each in found.answers.items())
    if answer.reply == UNCONFIGURED:
        yield Problem(text, fix="create the replica set with rs.initiate(), or add this server with rs.add()")
    elif found.options.replica_set not in ("", answer.replica_set):
        text = f"the URL has replicaSet={found.options.replica_set}, and the server has {answer.replica_set or 'none'}"
        yield Problem(text, fix=f"{'correct' if answer.replica_set else 'remove'} the URL's option replicaSet")
    elif not found.options.is_direct:
        yield Problem(text)
