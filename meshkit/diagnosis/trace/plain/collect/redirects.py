"""Follow redirects on the same host, because a proxy can send them without asking the application."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from urllib.parse import urljoin

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import is_address
from meshkit.diagnosis.trace.plain.arguments import Target, parse_target
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.messages import NXDOMAIN, Question
from meshkit.diagnosis.trace.plain.request_headers import apply_host, hide_values

MAX_REDIRECTS = 10
OWN_HOSTS = ("localhost", "127.0.0.1", "::1", "0.0.0.0")  # noqa: S104 - an address in another program's redirect


def follow(evidence: PlainEvidence, begin: Callable[[Target], PlainEvidence]) -> PlainEvidence:
    """Return the evidence of the last URL. ``begin`` reads the path to a target, and sends the first request."""
    chain = [evidence]
    while evidence.attempts and not evidence.failures and evidence.attempts[-1].location:
        target = _find_target(evidence)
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


def check_other_host(evidence: PlainEvidence, agent: Agent) -> None:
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


def _find_target(evidence: PlainEvidence) -> Target | None:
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
