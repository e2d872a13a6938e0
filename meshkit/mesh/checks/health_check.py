"""Define what a health check is, and turn its problems into a result.

A check is data: a fact that holds in a healthy federation, a fix, and a function that yields problems. A command
reads all clusters first, so checks do no I/O. A check never passes if data that it needs could not be read.

One fault often fails many checks. So a check lists in ``caused_by`` the codes of the checks that explain it, and
reports show the deepest cause. The groups at the end of this module name these codes, with the deepest cause first.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Generic, Literal, TypeVar

from meshkit.base import denials
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation_state import WORST_FIRST, CheckResult, DatacenterState, FederationState, Verdict
from meshkit.base.model.problems import BREAKING, Problem, Severity
from meshkit.base.process import invocation

Needs = Literal["nothing", "cluster", "certificates", "consul"]
S_contra = TypeVar("S_contra", bound=FederationState, contravariant=True)
S = TypeVar("S", bound=FederationState)

MAX_SHOWN = 5
"""The number of problems that a text names."""

UNREADABLE_HINT = "check your VPN, credentials and kubeconfig: {kubectl} get pods"


@dataclass(frozen=True)
class Check(Generic[S_contra]):
    """A health check: a fact that holds in a healthy federation, and a function that finds problems.

    ``needs`` is what must be readable in every datacenter. ``codes`` are causes of ``meshkit trace`` that describe the
    same problem more exactly. ``fill_fix`` replaces ``{kubectl}`` and ``{service}`` in ``fix``.
    """

    code: str
    category: str
    fact: str
    fix: str
    detect: Callable[[S_contra], Iterable[Problem]] = lambda _: ()
    needs: Needs = "consul"
    severity: Severity = "error"
    codes: frozenset[str] = frozenset()
    applies: Callable[[S_contra], bool] = lambda _: True
    caused_by: tuple[str, ...] = ()
    """The checks whose failure in the same datacenter, or on the same link, explains this check's problems."""
    repeats_cause: bool = False
    """Whether an explained problem adds nothing to its cause, so that ``meshkit status`` leaves it out."""


def create_unreadable(datacenter: str, text: str) -> Problem:
    """Return the problem for optional data that could not be read. The check's own fix doesn't apply."""
    return Problem(
        f"{datacenter}: {text}",
        datacenter,
        fix=denials.choose_hint(text) if denials.is_denial(text) else UNREADABLE_HINT,
    )


def run(state: S, checks: Sequence[Check[S]]) -> tuple[CheckResult, ...]:
    """Return the result of each check, in the order of ``checks``."""
    return tuple(create_result(state, check, tuple(check.detect(state))) for check in checks)


def create_result(state: S, check: Check[S], problems: Sequence[Problem]) -> CheckResult:
    """Return the result of a check, with the verdict and the hint of its worst problem."""
    create = partial(CheckResult, check.category, check=check.fact, code=check.code)
    if problems:
        ordered = sorted(problems, key=lambda each: WORST_FIRST.index(get_verdict(check, each)))
        named = [replace(each, text=f"{each.subject}: {each.text}") if each.subject else each for each in ordered]
        hint = fill_fix(ordered[0].fix or check.fix, ordered, state)
        return create(verdict=get_verdict(check, ordered[0]), detail=join_texts(named), hint=hint)
    if unreadable := [dc.name for dc in state.datacenters if not _is_readable(dc, check.needs)]:
        detail = f"could not be checked in {', '.join(unreadable)}"
        return create(verdict="skip", detail=detail, hint="first fix the failed checks above")
    return create(verdict="pass", detail="", hint="")


def get_verdict(check: Check[Any], problem: Problem) -> Verdict:
    """Return the word for a problem's severity in the result of a check."""
    if problem.is_unreadable:
        return "skip"
    return "fail" if (problem.severity or check.severity) in BREAKING else "warn"


def join_texts(problems: Sequence[Problem]) -> str:
    """Return the different texts of the first problems, and the number of the others."""
    texts = list(dict.fromkeys(each.text for each in problems))
    more = [f"and {len(texts) - MAX_SHOWN:,} more"] if len(texts) > MAX_SHOWN else []
    return "; ".join([*texts[:MAX_SHOWN], *more])


def fill_fix(fix: str, problems: Sequence[Problem], state: FederationState) -> str:
    """Replace the placeholders in a fix with the context, the namespace and the service of the first problem.

    If no problem has a datacenter, use CONTEXT and NAMESPACE.
    """
    named = (dc for problem in problems for dc in state.datacenters if dc.name == problem.datacenter)
    first = next(named, None)
    context, namespace = (first.context, first.namespace) if first else ("CONTEXT", "NAMESPACE")
    service = next((each.names["service"] for each in problems if each.names.get("service")), "SERVICE")
    return invocation.complete_hint(fill_placeholders(fix, context, namespace, service))


def fill_placeholders(
    fix: str, context: str = "CONTEXT", namespace: str = "NAMESPACE", service: str = "SERVICE"
) -> str:
    """Replace ``{kubectl}`` and ``{service}`` in a fix."""
    return fix.replace("{kubectl}", kubectl(context, namespace)).replace("{service}", shlex.quote(service))


def render_page(check: Check[Any]) -> str:
    """Return the text that ``meshkit explain`` prints about a check."""
    lines = [
        f"{check.code}: a check in category {check.category} failed",
        "",
        f"  expected: {check.fact}",
        f"  severity: {check.severity}",
        f"  fix:      {fill_placeholders(check.fix)}",
    ]
    return "\n".join([*lines, *([f"  causes:   {', '.join(sorted(check.codes))}"] if check.codes else [])])


def _is_readable(dc: DatacenterState, needs: Needs) -> bool:
    if needs == "certificates":
        return not dc.error and not dc.certificates_error
    if needs == "cluster":
        return not dc.error
    return needs == "nothing" or dc.consul is not None


NODE_FAULTS = ("node_not_responding",)
DNS_FAULT = "cluster_dns_not_ready"
HOST_FAULTS = ("server_volume_full", *NODE_FAULTS)
SERVER_FAULTS = (*HOST_FAULTS, "certificate_invalid", "server_not_ready", "server_not_responding", "leader_missing")
GATEWAY_FAULTS = (*NODE_FAULTS, "gateway_address_missing", "gateway_not_ready", "gateway_address_outdated", DNS_FAULT)
NETWORK_FAULTS = (*GATEWAY_FAULTS, "scheduled_probes_failing", "api_server_unreachable")

LINK_FAULTS = (*NETWORK_FAULTS, "remote_server_unhealthy")
"""The failures that stop requests between two datacenters."""

QUERY_FAULTS = (*SERVER_FAULTS, *LINK_FAULTS)
"""The failures that keep the Consul servers of two datacenters from querying each other."""
