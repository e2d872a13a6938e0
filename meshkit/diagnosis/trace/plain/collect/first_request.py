"""Send the first request of a trace, and so find the protocol and the server that the other requests use.

If the user named no URL, the port's name and number suggest a protocol. The connections that test it harm no server:
the first one listens before it sends, and a guess starts with a request that Redis doesn't report as an attack.

Redirects on the same host are followed, because a proxy can send them without asking the application. For MongoDB,
the trace asks the hosts of the URL and the members that they advertise, as a driver does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple
from urllib.parse import urljoin

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import Manifest, get_containers, get_value
from meshkit.base.model.federation import is_address
from meshkit.base.protocols.header_fields import find_value
from meshkit.base.protocols.mongodb import PRIMARY
from meshkit.base.protocols.protocol_catalog import ANSWERABLE, RISKS
from meshkit.base.protocols.urls import OVER_HTTP, SCHEMES, MongoOptions
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.path_record import ReplicaSet
from meshkit.diagnosis.trace.plain.plain_arguments import Target, parse_target
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import (
    CLOSED,
    FOREIGN,
    NOT_GRPC,
    NOT_HTTP,
    NXDOMAIN,
    RESET,
    TIMEOUT,
    WANTS_TLS,
    Attempt,
    Lookup,
    Question,
    Request,
)
from meshkit.diagnosis.trace.plain.request_headers import WEBSOCKET, apply_host, hide_values


def create_request(evidence: PlainEvidence, address: str) -> Request:
    """Return the traced request for an address."""
    target = evidence.target
    backend = evidence.first.backend
    is_cluster_dns = evidence.scheme == "dns" and target.path == "/" and backend and backend.name == "kube-dns"
    upgrade = [each for each in WEBSOCKET if target.is_websocket and not find_value(evidence.headers, each[0])]
    scheme = evidence.scheme or "http"
    return Request(
        address,
        target.port,
        scheme=scheme,
        host=target.host,
        authority=target.authority,
        path="/kubernetes.default.svc.cluster.local" if is_cluster_dns else target.path,
        timeout_s=evidence.options.timeout_s,
        ca=evidence.options.ca,
        user=target.user,
        database=target.database,
        tls_mode=target.tls_mode,
        headers=(*upgrade, *evidence.headers),
        is_meant_for_tls=SCHEMES[scheme].has_tls,
    )


def send_first(evidence: PlainEvidence, agent: Agent) -> None:
    """Send the first request. If the user named no scheme, a wrong guess must not count as a failure."""
    request = create_request(evidence, evidence.addresses[0])
    is_named = bool(evidence.target.scheme)
    if not evidence.scheme:
        request, attempt = discover_protocol(agent.send, request)
    else:
        certainty: Certainty = "guessed"
        if is_named:
            certainty = "exact" if evidence.route else "named"
        request, attempt = negotiate(agent.send, request, certainty)
    if not is_named and request.scheme != "tcp" and _may_be_other_protocol(evidence, attempt):
        why = f"a request failed ({attempt}); to test a certain protocol, trace its URL, such as http://"
        evidence.unavailable["the port's protocol"] = why
        request = replace(request, scheme="tcp")
        listen_s = LONG_LISTEN_S if attempt.protocol else 0.0
        attempt = agent.send(replace(request, listen_s=listen_s))
    evidence.scheme = request.scheme
    if evidence.headers and evidence.protocol not in OVER_HTTP:
        evidence.unavailable["--header"] = "the trace sent no HTTP request; to send one, trace an http:// URL"
    evidence.request = request
    evidence.attempts.append(attempt)


def _may_be_other_protocol(evidence: PlainEvidence, attempt: Attempt) -> bool:
    """Return whether a failure refutes the guessed scheme. The number of the pod's port is the weakest sign."""
    if not attempt.error or attempt.stage not in ("tls", "response") or is_lost(attempt):
        return False
    if attempt.lacks_certificate:
        return False
    is_declined = attempt.error == CLOSED and not choose_scheme(evidence, by_pod_port=False)
    is_foreign = attempt.error in (NOT_HTTP, FOREIGN) and not evidence.route
    return bool(not evidence.scheme or is_foreign or is_declined)


HINTS = (
    ("https", r"https|wss", (443, 6443, 8443, 9443)),
    ("grpc", r"grpc", (4317, 50_051)),
    ("grpcs", r"grpcs", ()),
    ("h2c", r"h2c|http2", ()),
    ("postgres", r"postgres(ql)?|pgbouncer", (5432, 6432)),
    ("mysql", r"mysql|mariadb", (3306,)),
    ("redis", r"redis|valkey", (6379, 26_379)),
    ("ssh", r"ssh|sftp", (22,)),
    ("tcp", r"tcp|tls|mongo(db)?|kafka|amqp", (21, 25, 53, 587, 1433, 5672, 9042, 9092, 11_211, 27_017)),
    ("http", r"http|web|ws", (80, 8000, 8080)),
)
"""Each scheme with the port names and numbers that imply it."""

DNS_PORT = 53


def choose_scheme(evidence: PlainEvidence, *, by_pod_port: bool = True) -> str:
    """Return the scheme that the user or the objects name, or that is usual for the port, or an empty string."""
    backend = evidence.first.backend
    target = evidence.target
    if evidence.transport == "UDP":
        return "dns" if target.scheme == "dns" or target.port == DNS_PORT else "udp"
    port, endpoints = (backend.service_port, backend.ready[:1]) if backend else ({}, [])
    found = [target.scheme, _match_name(str(port.get("appProtocol") or port.get("name") or port.get("targetPort")))]
    found += [scheme for each in endpoints if each.pod for scheme in _list_in_pod(each.pod, each.port)]
    for number in (target.port, *(each.port for each in endpoints if by_pod_port)):
        found += [scheme for scheme, _, ports in HINTS if number in ports]
    default = "http" if target.path != "/" or evidence.headers else ""
    return next((scheme for scheme in found if scheme), default)


def _match_name(name: str) -> str:
    """Return the scheme of the first word. Charts also name ports like tcp-postgresql."""
    words = name.lower().rpartition("/")[2].split("-")
    if words[:2] == ["grpc", "web"]:
        return "http"
    found = [next((scheme for scheme, pattern, _ in HINTS if re.fullmatch(pattern, word)), "") for word in words[:2]]
    return (found[-1] or "tcp") if found[0] == "tcp" else found[0]


def _list_in_pod(pod: Manifest, port: int) -> Iterator[str]:
    for container in get_containers(pod):
        names = [each.get("name", "") for each in container.get("ports") or () if each["containerPort"] == port]
        for kind in ("readinessProbe", "livenessProbe"):
            if (probe := get_value(container, f"{kind}.httpGet")) and probe["port"] in (port, *names):
                yield probe.get("scheme", "HTTP").lower()
            if get_value(container, f"{kind}.grpc.port") == port:
                yield "grpc"
        yield from map(_match_name, names)


LISTEN_S = 0.25
"""How long a request waits for an unexpected greeting."""

LONG_LISTEN_S = 0.8
"""The same if nothing names the protocol. MySQL looks up the client's name before it greets."""

GUESS_S = 1.5
TWINS = {"http": "https", "h2c": "h2", "grpc": "grpcs", "redis": "rediss", "mongodb": "mongodbs"}
TWINS |= {secure: plain for plain, secure in TWINS.items()}
"""Each scheme with the one that has TLS switched on or off."""

Send = Callable[[Request], Attempt]
Certainty = Literal["exact", "named", "guessed"]
"""A URL is ``named``: http:// and https:// also stand for HTTP/2. That is not so for the URL of an ingress."""


class Outcome(NamedTuple):
    """A request and its result."""

    request: Request
    attempt: Attempt


def negotiate(send: Send, request: Request, certainty: Certainty) -> Outcome:
    """Send a request, and try related schemes if the server doesn't answer it."""
    listen_s = LONG_LISTEN_S if request.scheme == "tcp" else LISTEN_S
    first = Outcome(request, send(replace(request, listen_s=listen_s)))
    return _try_others(send, first, certainty)


def discover_protocol(send: Send, request: Request) -> Outcome:
    """Find the protocol of a port about which nothing is known."""
    request = replace(request, scheme="http")
    timeout_s = min(2 * GUESS_S, request.timeout_s)
    attempt = send(replace(request, is_bare=True, listen_s=LONG_LISTEN_S, timeout_s=timeout_s))
    if attempt.stage == "connect":
        return Outcome(replace(request, scheme="tcp"), attempt)
    if attempt.status:
        return _try_others(send, Outcome(request, send(request)), "guessed")
    if attempt.error in (CLOSED, RESET) and not attempt.received:
        postgres = replace(request, scheme="postgres")
        if (answer := send(replace(postgres, timeout_s=GUESS_S))).is_answer:
            return _try_others(send, Outcome(postgres, answer), "guessed")
    return _try_others(send, Outcome(request, attempt), "guessed")


def is_lost(attempt: Attempt) -> bool:
    """Return whether a request never arrived. The destination's kernel acknowledges data of any protocol."""
    return attempt.error == TIMEOUT and bool(attempt.unacknowledged)


def _try_others(send: Send, first: Outcome, certainty: Certainty) -> Outcome:
    """Return the first related request that the server answers, or else one that completes TLS, or else the first."""
    tried = [first]
    for earlier in tried:
        for request in _list_others(earlier, certainty):
            if all(request != each.request for each in tried):
                attempt = send(replace(request, timeout_s=min(GUESS_S, request.timeout_s)))
                tried.append(Outcome(request, attempt))
                is_understood = attempt.is_answer and attempt.marker not in (WANTS_TLS, NOT_GRPC)
                if attempt.ok or (is_understood and request.scheme != earlier.request.scheme):
                    return tried[-1]
    return next((each for each in tried if each.attempt.tls_s or each.attempt.asks_certificate), first)


def _list_others(outcome: Outcome, certainty: Certainty) -> Iterator[Request]:
    request, attempt = outcome
    if request.scheme == "postgres" and request.tls_mode == "prefer" and attempt.tls_s and "pg_hba" in attempt.reply:
        yield replace(request, tls_mode="disable")  # as libpq does
    is_wrong = attempt.marker in (WANTS_TLS, NOT_GRPC) or (attempt.error and attempt.stage in ("tls", "response"))
    if not is_wrong or is_lost(attempt) or certainty == "exact":
        return
    is_dropped = attempt.tls_s and attempt.error != TIMEOUT
    if request.scheme == "http" and attempt.protocol == "http2":
        yield from (replace(request, scheme="grpc", path="/"), replace(request, scheme="h2c"))
    elif request.scheme == "https" and (is_dropped or "NO_APPLICATION_PROTOCOL" in attempt.error):
        yield from (replace(request, scheme="grpcs", path="/"), replace(request, scheme="h2"))
    elif certainty == "guessed":
        yield from _guess_others(request, attempt)


def _guess_others(request: Request, attempt: Attempt) -> Iterator[Request]:
    own = SCHEMES[request.scheme]
    if attempt.protocol in ANSWERABLE & SCHEMES.keys() and attempt.protocol != own.protocol:
        yield replace(request, scheme=attempt.protocol)
    elif attempt.protocol in RISKS:
        return
    elif own.protocol in ("grpc", "http2") and attempt.error != TIMEOUT and (attempt.protocol or attempt.tls_s):
        yield replace(request, scheme="https" if own.has_tls else "http")
    elif request.scheme in TWINS:
        yield replace(request, scheme=TWINS[request.scheme])


MAX_REDIRECTS = 10
OWN_HOSTS = ("localhost", "127.0.0.1", "::1", "0.0.0.0")  # noqa: S104 - an address in another program's redirect


def follow_redirects(evidence: PlainEvidence, begin: Callable[[Target], PlainEvidence]) -> PlainEvidence:
    """Return the evidence of the last URL. ``begin`` reads the path to a target, and sends the first request."""
    chain = [evidence]
    while evidence.attempts and not evidence.failures and evidence.attempts[-1].location:
        target = _find_redirect_target(evidence)
        is_repeated = any(target == each.target for each in chain) or len(chain) > MAX_REDIRECTS
        if is_repeated and not any(each.attempts[-1].sets_cookie for each in chain):
            evidence.is_looping = True
            break
        following = begin(target) if target and not is_repeated else None
        if not following or not following.attempts or _leaves_service(evidence, following):
            why = "the trace follows redirects only within the same host and Service, and sends no cookies"
            evidence.unavailable["the target of the redirect"] = why
            break
        following.redirects = [*evidence.redirects, evidence.shown_target]
        evidence = following
        chain.append(evidence)
    return evidence


def _leaves_service(before: PlainEvidence, after: PlainEvidence) -> bool:
    """Return whether the route leads elsewhere, as to a login page, which says nothing about the destination."""
    backends = [each.route.backend for each in (before, after) if each.route and each.route.backend]
    return len(set(map(str, backends))) > 1


def check_redirect_host(evidence: PlainEvidence, agent: Agent) -> None:
    """Record a redirect to a host that clients can't use. Only resolve its name, and send nothing to it."""
    found = _parse_location(evidence) if evidence.attempts and evidence.attempts[-1].location else None
    if not found or found.host in (evidence.target.host, apply_host(evidence.target, evidence.headers).host):
        return
    host = hide_values(found.host, evidence.options.headers)
    if found.host in OWN_HOSTS and not evidence.is_loopback:
        evidence.dead_redirect = f"{host}, which is the client itself"
    elif evidence.route and found.host.endswith((".svc", ".cluster.local")):
        evidence.dead_redirect = f"{host}, which exists only inside the cluster"
    elif not is_address(found.host) and agent.resolve(Question(found.host, tries=1)).error == NXDOMAIN:
        evidence.dead_redirect = f"{host}, which doesn't exist for the source pod"


def _parse_location(evidence: PlainEvidence) -> Target | None:
    target = evidence.target
    try:
        url = urljoin(f"{evidence.scheme}://{target.authority}{target.path}", evidence.attempts[-1].location)
        found = parse_target(url.partition("#")[0])
    except (UsageError, ValueError):
        return None
    return found if found.scheme in ("http", "https") else None


def _find_redirect_target(evidence: PlainEvidence) -> Target | None:
    """Return the target of a redirect on the same host. Change the port only for a URL or a route."""
    target = evidence.target
    if not (found := _parse_location(evidence)):
        return None
    is_same_host = found.host.rstrip(".") == target.host.rstrip(".")
    is_named = found.host == apply_host(target, evidence.headers).host
    if (is_same_host or is_named) and (found.scheme, found.port) == (evidence.scheme, target.port):
        return replace(target, path=found.path)
    if is_same_host and (target.scheme or evidence.route):
        return replace(found, host=target.host, is_websocket=target.is_websocket)
    return None


MAX_MEMBERS = 50
"""The most members that a replica set can have."""


def discover_members(agent: Agent, target: Target, options: MongoOptions, timeout_s: float) -> ReplicaSet:
    """Return the result of each host. Choose the first one that fails for the full trace, or else the primary."""
    found = ReplicaSet(options)
    found.seeds = [target.authority, *(Target(host, port).authority for host, port in options.other_hosts)]
    if options.uses_srv:
        lookup = agent.resolve(Question(f"_mongodb._tcp.{target.host}", wants_srv=True))
        found.seeds = lookup.addresses
        found.failed_srv = lookup if lookup.error else None
    template = Request("", 0, scheme=target.scheme, timeout_s=timeout_s, listen_s=LISTEN_S)
    _ask_members(agent, found, found.seeds, template)
    _ask_members(agent, found, [each for each in found.advertised if each not in found.results], template)
    answers = found.answers
    failing = [name for name in found.results if name not in answers]
    primaries = [name for name, each in answers.items() if each.reply == PRIMARY]
    found.traced = next(iter((*failing, *primaries, *answers)), "")
    return found


def choose_member(target: Target, replica_set: ReplicaSet) -> Target:
    """Return the host that gets the full trace."""
    member = _parse_member(replica_set.traced) or target
    return Target(member.host, member.port, target.scheme)


def _ask_members(agent: Agent, found: ReplicaSet, names: Sequence[str], template: Request) -> None:
    members = {name: member for name in names[:MAX_MEMBERS] if (member := _parse_member(name))}
    hosts = [each.host for each in members.values() if not is_address(each.host)]
    lookups = dict(zip(hosts, agent.run([Question(each) for each in hosts]), strict=True))
    requests = {}
    for name, member in members.items():
        found.results[name] = lookup = lookups.get(member.host, Lookup([member.host]))
        if lookup.addresses:
            requests[name] = replace(template, address=lookup.addresses[0], port=member.port, host=member.host)
    found.results.update(zip(requests, agent.run(list(requests.values())), strict=True))


def _parse_member(name: str) -> Target | None:
    try:
        return parse_target(f"tcp://{name}")
    except UsageError:
        return None
