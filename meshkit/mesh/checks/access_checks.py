"""Check that Consul's servers refuse requests without a token, as the threat model promises.

Only ``federate`` and ``check`` send these requests. No other command waits for these checks or requires them, because
an upgrade or a rotation is their fix.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation_state import DatacenterState, FederationState
from meshkit.base.model.problems import Problem, Problems
from meshkit.clusters.backends.client_protocols import AnonymousRequest
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check
from meshkit.mesh.checks.server_checks import VULNERABLE
from meshkit.mesh.consul import versions

EFFECTS: Mapping[AnonymousRequest, str] = {
    "certificate": "returned a service's cached certificate with its private key",
    "tokens": "returned the ACL tokens",
    "snapshot": "began to send a snapshot",
    "catalog write": "accepted a change of the catalog",
    "intention write": "accepted a change of intentions",
    "bootstrap": "created a management token, which meshkit has deleted,",
}

CLOSE = "let Consul's anonymous token read only nodes and services, and remove the key acl from server.extraConfig"
SHOW_RIGHTS = "To show the anonymous token's policies, run: meshkit consul -- acl token read -id anonymous"
WRONG_RIGHTS = f"{CLOSE}. Then replace your own tokens, and meshkit's with meshkit rotate tokens mesh-ca. {SHOW_RIGHTS}"
RETRY = "run the checks again. If this test still gets no answer, read the server's log: {kubectl} logs %s -c consul"


@dataclass(frozen=True)
class Answer:
    """Whether a server accepted a request. With an ``error``, the server neither accepted nor refused it."""

    datacenter: str
    server: str
    request: AnonymousRequest
    is_accepted: bool = False
    error: MeshkitError | None = None


@dataclass(frozen=True)
class TestedState(FederationState):
    """A federation's state with the servers' answers to requests without a token, if the command has sent them."""

    answers: tuple[Answer, ...] = ()


def _find_accepted(requests: tuple[AnonymousRequest, ...], state: TestedState) -> Problems:
    readable = {dc.name for dc in state.datacenters if dc.consul}
    for each in (each for each in state.answers if each.request in requests):
        if each.is_accepted:
            yield Problem(f"{each.datacenter}: {each.server} {EFFECTS[each.request]} without a token", each.datacenter)
        elif each.error and each.datacenter in readable:  # other checks report the other datacenters
            yield Problem(
                f"{each.datacenter}: can't test {each.server or 'the servers'}: {each.error.text}",
                each.datacenter,
                fix=each.error.hint or RETRY % (each.server or "statefulset/consul-server"),
                is_unreadable=True,
                caused_by=health_check.SERVER_FAULTS,
            )


def _find_leaked_certificates(state: TestedState) -> Problems:
    datacenters = {dc.name: dc for dc in state.datacenters}
    for problem in _find_accepted(("certificate",), state):
        yield problem if problem.is_unreadable else _add_upgrade(problem, datacenters[problem.datacenter])


def _add_upgrade(problem: Problem, dc: DatacenterState) -> Problem:
    """Suggest the upgrade if the version explains the hole. That upgrade also replaces what may have leaked."""
    if not dc.upgrade_hint or not versions.find_leaks(dc.consul_version, ""):
        return problem
    return replace(problem, fix=dc.upgrade_hint, caused_by=(VULNERABLE.code,))


_create_check = partial(Check[TestedState], category="access", applies=lambda state: bool(state.answers))

CHECKS = (
    _create_check(
        code="anonymous_certificate",
        fact="servers refuse a cached certificate without a token",
        fix=f"upgrade Consul if its release lacks the fix for CVE-2026-105765. Otherwise, {WRONG_RIGHTS}",
        detect=_find_leaked_certificates,
    ),
    _create_check(
        code="anonymous_tokens",
        fact="servers refuse to list ACL tokens without a token",
        fix=WRONG_RIGHTS,
        detect=partial(_find_accepted, ("tokens",)),
    ),
    _create_check(
        code="anonymous_snapshot",
        fact="servers refuse a snapshot without a token",
        fix=WRONG_RIGHTS,
        detect=partial(_find_accepted, ("snapshot",)),
    ),
    _create_check(
        code="anonymous_write",
        fact="servers refuse changes of the catalog and of intentions without a token",
        fix=f"{CLOSE}. Then review the intentions with meshkit intentions list. {SHOW_RIGHTS}",
        detect=partial(_find_accepted, ("catalog write", "intention write")),
    ),
    _create_check(
        code="anonymous_bootstrap",
        fact="servers refuse an ACL bootstrap",
        fix="remove http_config from server.extraConfig if you have set it. This test has closed the bootstrap. "
        "To block its endpoint too, run: meshkit federate",
        detect=partial(_find_accepted, ("bootstrap",)),
    ),
)
