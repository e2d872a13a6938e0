"""Send the request through the HTTP proxy that the source pod's environment names."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from http import HTTPStatus

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import is_address
from meshkit.diagnosis.trace.plain.arguments import Target
from meshkit.diagnosis.trace.plain.collect import experiments, first_request, idle, schemes, source
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.destination import Survey
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.messages import TIMEOUT, Attempt, Lookup, Question
from meshkit.diagnosis.trace.plain.sidecars import get_application

PROXY_REFUSALS = (HTTPStatus.FORBIDDEN, HTTPStatus.PROXY_AUTHENTICATION_REQUIRED)


def try_proxy(evidence: PlainEvidence, home: Objects, agent: Agent) -> bool:
    """Send the request through the pod's HTTP proxy, if it has one. Return whether that succeeded."""
    evidence.scheme = schemes.choose_scheme(evidence)
    if evidence.protocol != "http":
        return False
    environment = source.read_environment(home, evidence.pod)
    try:
        proxy = source.find_proxy(environment, evidence.target, evidence.scheme)
    except MeshkitError as error:
        proxy = None
        evidence.unavailable["the pod's proxy"] = error.text
    if not proxy:
        return False
    evidence.proxy = f"{proxy.host}:{proxy.port}"
    evidence.no_proxy = _add_exception(evidence, environment)
    lookup = Lookup([proxy.host]) if is_address(proxy.host) else agent.resolve(Question(proxy.host))
    if lookup.error:
        evidence.proxied = Attempt(proxy.host, error=f"can't resolve {proxy.host}: {lookup.error}")
        return False
    request = first_request.create_request(evidence, lookup.addresses[0])
    request = replace(request, port=proxy.port, is_proxied=True, proxy_login=proxy.login)
    if not (attempt := agent.send(request)).ok or attempt.status in PROXY_REFUSALS:
        evidence.proxied = attempt
        evidence.attempts = []
        return False
    evidence.attempts.append(attempt)
    evidence.first = replace(evidence.first, backend=None)
    evidence.request = request
    evidence.unavailable["the path behind the proxy"] = f"proxy {evidence.proxy} resolves the name and connects"
    experiments.repeat(evidence, agent, request)
    idle.measure(evidence, agent, request)
    return True


def _add_exception(evidence: PlainEvidence, environment: Mapping[str, str]) -> list[str]:
    """Return the new values of the variables. A value from a Secret must not be printed."""
    variables = get_application(evidence.pod).get("env") or ()
    if any(each["name"].lower() == "no_proxy" and "valueFrom" in each for each in variables):
        return []
    names = [name for name in ("no_proxy", "NO_PROXY") if name in environment] or ["NO_PROXY"]
    return [f"{name}={','.join(filter(None, (environment.get(name), evidence.target.host)))}" for name in names]


def find_denied_proxy(evidence: PlainEvidence, clusters: list[Objects]) -> PlainEvidence | None:
    """Return the evidence of the path to the pod's HTTP proxy, if a NetworkPolicy blocks that path."""
    attempt = evidence.proxied
    if not attempt or evidence.works or (attempt.stage, attempt.error) != ("connect", TIMEOUT):
        return None
    target = Target(attempt.address, int(evidence.proxy.rpartition(":")[2]), "tcp")
    found = PlainEvidence(
        title=evidence.title,
        context=evidence.context,
        pod=evidence.pod,
        target=target,
        options=evidence.options,
        via=evidence.via,
    )
    found.start_s = evidence.start_s
    found.proxy = evidence.proxy
    found.scheme = target.scheme
    found.addresses = [attempt.address]
    found.attempts = [attempt]
    found.unavailable = evidence.unavailable | {"the path behind the proxy": "the hops lead only to the proxy"}
    Survey(found, clusters, None).read_path(None)
    return found if "denied" in (found.first.egress.verdict, found.first.ingress.verdict) else None
