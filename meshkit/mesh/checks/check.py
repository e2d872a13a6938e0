"""Run health checks on the state of the federation.

``observe`` reads all clusters first, so checks do no I/O. A check never passes if data that it needs could not be read.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic, Literal, TypeVar

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation_state import CheckResult, DatacenterState, FederationState, Verdict
from meshkit.base.process import hints

Needs = Literal["nothing", "cluster", "consul"]
S_contra = TypeVar("S_contra", bound=FederationState, contravariant=True)
S = TypeVar("S", bound=FederationState)

WORST_FIRST: tuple[Verdict, ...] = ("fail", "skip", "warn")
MAX_SHOWN = 5
"""The number of violations that a text names."""

UNREADABLE_HINT = "check your VPN, credentials and kubeconfig: {kubectl} get pods"


@dataclass(frozen=True)
class Violation:
    """A reason why a check fails. ``datacenter`` and ``service`` are for the command in the hint, and may be empty.

    ``hint``, ``verdict`` and ``code`` replace the check's values. The verdict ``skip`` stands for unreadable data.
    The other fields are those of a ``Problem``.
    """

    datacenter: str
    text: str
    service: str = ""
    hint: str = ""
    verdict: Verdict | None = None
    code: str = ""
    subject: str = ""
    destination: str = ""
    since: float = 0.0


@dataclass(frozen=True)
class Check(Generic[S_contra]):
    """A health check: a fact that holds in a healthy federation, and a function that finds violations.

    ``needs`` is what must be readable in every datacenter. ``codes`` are causes of ``meshkit trace`` that describe the
    same problem more exactly. ``fill_hint`` replaces ``{kubectl}`` and ``{service}`` in ``hint``.
    """

    code: str
    category: str
    fact: str
    hint: str
    find_violations: Callable[[S_contra], Iterable[Violation]] = lambda _: ()
    needs: Needs = "consul"
    on_failure: Verdict = "fail"
    codes: frozenset[str] = frozenset()
    applies: Callable[[S_contra], bool] = lambda _: True


def create_unreadable(datacenter: str, text: str) -> Violation:
    """Return the violation for optional data that could not be read. The check's own hint doesn't apply."""
    return Violation(datacenter, f"{datacenter}: {text}", hint=UNREADABLE_HINT)


def run(state: S, checks: Sequence[Check[S]]) -> tuple[CheckResult, ...]:
    """Return the result of each check, in the order of ``checks``."""
    return tuple(create_result(state, check, tuple(check.find_violations(state))) for check in checks)


def create_result(state: S, check: Check[S], violations: Sequence[Violation]) -> CheckResult:
    """Return the result of a check, with the verdict and the hint of its worst violation."""
    if violations:
        ordered = sorted(violations, key=lambda each: WORST_FIRST.index(each.verdict or check.on_failure))
        named = [replace(each, text=f"{each.subject}: {each.text}") if each.subject else each for each in ordered]
        return CheckResult(
            check.category,
            check=check.fact,
            verdict=ordered[0].verdict or check.on_failure,
            detail=join_texts(named),
            hint=fill_hint(ordered[0].hint or check.hint, ordered, state),
            code=check.code,
        )
    if unreadable := [dc.name for dc in state.datacenters if not _is_readable(dc, check.needs)]:
        detail = f"could not be checked in {', '.join(unreadable)}"
        return CheckResult(
            check.category,
            check=check.fact,
            verdict="skip",
            detail=detail,
            hint="first fix the failed checks above",
            code=check.code,
        )
    return CheckResult(check.category, check=check.fact, verdict="pass", detail="", hint="", code=check.code)


def join_texts(violations: Sequence[Violation]) -> str:
    """Return the different texts of the first violations, and the number of the others."""
    texts = list(dict.fromkeys(each.text for each in violations))
    more = [f"and {len(texts) - MAX_SHOWN:,} more"] if len(texts) > MAX_SHOWN else []
    return "; ".join([*texts[:MAX_SHOWN], *more])


def fill_hint(hint: str, violations: Sequence[Violation], state: FederationState) -> str:
    """Replace the placeholders in a hint with the context, the namespace and the service of the first violation.

    If no violation has a datacenter, use CONTEXT and NAMESPACE.
    """
    named = (dc for violation in violations for dc in state.datacenters if dc.name == violation.datacenter)
    first = next(named, None)
    context, namespace = (first.context, first.namespace) if first else ("CONTEXT", "NAMESPACE")
    service = next((violation.service for violation in violations if violation.service), "SERVICE")
    return hints.complete(fill_placeholders(hint, context, namespace, service))


def fill_placeholders(
    hint: str, context: str = "CONTEXT", namespace: str = "NAMESPACE", service: str = "SERVICE"
) -> str:
    """Replace ``{kubectl}`` and ``{service}`` in a hint."""
    return hint.replace("{kubectl}", kubectl(context, namespace)).replace("{service}", shlex.quote(service))


def render_page(check: Check[Any]) -> str:
    """Return the text that ``meshkit explain`` prints about a check."""
    lines = [
        f"{check.code}: a check in category {check.category} failed",
        "",
        f"  expected: {check.fact}",
        f"  severity: {'error' if check.on_failure == 'fail' else 'warning'}",
        f"  fix:      {fill_placeholders(check.hint)}",
    ]
    return "\n".join([*lines, *([f"  causes:   {', '.join(sorted(check.codes))}"] if check.codes else [])])


def _is_readable(dc: DatacenterState, needs: Needs) -> bool:
    if needs == "cluster":
        return not dc.error
    return needs == "nothing" or dc.consul is not None
