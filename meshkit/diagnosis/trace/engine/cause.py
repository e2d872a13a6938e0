"""Define causes. A cause is a problem that can break a path, with its detection and its fix.

A detection is a function that reads evidence and yields a ``Problem`` for each fault. ``Causes.add`` joins it with
the texts that ``meshkit explain`` and the reference show. A fix is a template, whose placeholders the kind of path
fills. The result is a ``Finding``, to which follow-ups can add a ``Conclusion``.

The three kinds of paths have released different codes for some faults. ``FAMILIES`` groups these codes, so that a
trace through two kinds of paths reports such a fault once.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import IntEnum, auto
from typing import Any, Generic, TypedDict, TypeVar, Unpack

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.process import invocation
from meshkit.diagnosis.trace.engine.hops import DESCRIPTIONS

E = TypeVar("E")
H = TypeVar("H")
SEVERITIES: dict[Severity, str] = {
    "error": "error (breaks the path)",
    "suspected": "suspected (may break the path; explains a failure only if no cause with severity error was found)",
    "warning": "warning (degrades the path, or will break it later)",
    "note": "note (does not affect the path)",
}

AT_DESTINATION: frozenset[Hop] = frozenset({"destination gateway", "destination sidecar", "service"})

SERVER_LOGS = "logs -l component=server --prefix --tail=-1"
"""Arguments of kubectl for the whole logs of all servers. Only the leader logs replication and the signing of CAs."""

SHELL_WORDS = frozenset({"source", "destination", "service", "address", "id", "node", "name", "kind"})
"""Placeholders whose values come from clusters and can contain any character, so that commands need them quoted."""

PAGE_NAMES = {
    "consul": "meshkit consul --datacenter DATACENTER --",
    "kubectl": kubectl("CONTEXT", "NAMESPACE"),
    "kubectl_all": kubectl("CONTEXT"),
    "kubectl_origin": kubectl("CONTEXT", "NAMESPACE"),
    "expose": "meshkit expose create CLUSTER/NAMESPACE/SERVICE --as NAME",
    "restore": "meshkit expose create CLUSTER/NAMESPACE/SERVICE --as NAME",
    "removal": "meshkit expose delete NAME --to CLUSTER/NAMESPACE",
    "requests": "meshkit traffic NAMESPACE/NAME --requests",
    "application": "service/SERVICE",
    "server_logs": f"{kubectl('CONTEXT', 'NAMESPACE')} {SERVER_LOGS}",
    "describe_pod": f"{kubectl('CONTEXT', 'NAMESPACE')} describe pod POD",
    "pod_logs": f"{kubectl('CONTEXT', 'NAMESPACE')} logs POD --all-containers --tail 50",
}
"""Values that replace the placeholders in the output of ``meshkit explain``, which runs without a trace."""


class Rank(IntEnum):
    """Which of several findings with the same severity explains a path. Within a rank, the earlier hop does."""

    ROOT = auto()
    """A fault that leads to many others, such as a lost node."""
    DIRECT = auto()
    VAGUE = auto()
    """An effect that other faults also have, such as a delay."""
    PAST = auto()
    SYMPTOM = auto()
    """A failure that most broken paths have. A trace reports it only if nothing of any severity explains the path."""


@dataclass(frozen=True)
class Finding:
    """A cause that was detected on a path. Commands in ``fix`` can be pasted."""

    code: str
    hop: Hop
    datacenter: str
    fact: str
    text: str
    fix: str
    severity: Severity
    subject: str = ""
    """The server, the pod or the Service that the fix tells the user to examine, if a later step must know that."""


@dataclass(frozen=True)
class Conclusion:
    """More evidence for a finding. ``fix`` replaces the general fix, and is empty if the evidence doesn't decide.

    ``reason`` is another finding that leads to this one, and whose fix applies.
    """

    text: str
    fix: str = ""
    reason: Finding | None = None

    def add_to(self, finding: Finding) -> Finding:
        """Return the finding with this evidence and this fix."""
        text = f"{finding.text}; {self.text}" if self.text else finding.text
        return replace(finding, text=text, fix=invocation.complete_hint(self.fix) if self.fix else finding.fix)


Relation = Callable[[E, Finding, Finding], bool]
"""A function of the evidence, a cause's own finding, and another finding on the same path."""


@dataclass(frozen=True)
class Cause(Generic[E]):
    """A problem that can break a path. ``symptom`` is its effect, and ``evidence`` is how a trace detects it.

    ``fix`` may contain placeholders: those of its kind of path, ``Problem.names`` and ``PAGE_NAMES``.
    """

    code: str
    hop: Hop
    fact: str
    symptom: str
    evidence: str
    fix: str
    detect: Callable[[E], Iterable[Problem]]
    severity: Severity = "error"
    rank: Rank = Rank.DIRECT
    explained_by: Relation[E] | None = None
    """Whether the other finding explains this one, which the trace then leaves out."""
    leads_to: Relation[E] | None = None
    """Whether this finding is the reason for the selected one, and replaces it as the trace's cause."""
    is_about_callers: bool = False
    """Whether the finding shows that real calls fail, which a successful test request doesn't refute."""
    examines: str = ""
    """The placeholder in ``fix`` that names the finding's subject. It doesn't apply to a problem's own fix."""


class Options(TypedDict, Generic[E], total=False):
    """The optional fields of a cause."""

    severity: Severity
    rank: Rank
    explained_by: Relation[E]
    leads_to: Relation[E]
    is_about_callers: bool
    examines: str


class Causes(list[Cause[E]]):
    """Causes that read the same type of evidence, in the order of their definitions. Earlier causes take precedence.

    ``hop`` is the hop of all causes that name no other one.
    """

    def __init__(self, hop: Hop) -> None:
        super().__init__()
        self._hop = hop

    def add(  # noqa: PLR0913 - the fields of a cause
        self,
        code: str,
        fact: str,
        *,
        hop: Hop | None = None,
        symptom: str,
        evidence: str,
        fix: str,
        **options: Unpack[Options[E]],
    ) -> Callable[[Callable[[E], Problems]], Callable[[E], Problems]]:
        """Return a decorator that adds a cause with the decorated function as its detection."""

        def decorate(detect: Callable[[E], Problems]) -> Callable[[E], Problems]:
            cause = Cause(
                code,
                hop=hop or self._hop,
                fact=fact,
                symptom=symptom,
                evidence=evidence,
                fix=fix,
                detect=detect,
                **options,
            )
            self.append(cause)
            return detect

        return decorate

    def include(
        self, common: Cause[H], **changes: Any
    ) -> Callable[[Callable[[E], Iterable[H]]], Callable[[E], Iterable[H]]]:
        """Return a decorator that adds a cause of a hop that several kinds of paths have.

        The decorated function yields what the path's evidence shows about that hop. ``changes`` replace fields of the
        cause, such as the code that this kind of path has always reported.
        """

        def decorate(observe: Callable[[E], Iterable[H]]) -> Callable[[E], Iterable[H]]:
            def detect(evidence: E) -> Problems:
                for observation in observe(evidence):
                    yield from common.detect(observation)

            self.append(Cause(**vars(common) | changes | {"detect": detect}))
            return observe

        return decorate


def fill_placeholders(fix: str, names: Mapping[str, str]) -> str:
    """Replace placeholders such as ``{kubectl}``. A placeholder without a value becomes its name in capitals."""
    quoted = {name: shlex.quote(value) if name in SHELL_WORDS else value for name, value in names.items()}
    return re.sub(r"\{([a-z_]+)\}", lambda match: quoted.get(match[1], match[1].upper()), fix)


def render_page(cause: Cause[Any], hops: Mapping[Hop, str] = DESCRIPTIONS) -> str:
    """Return the text that ``meshkit explain`` prints about a cause."""
    lines = [
        f"{cause.code}: {cause.fact}",
        "",
        f"  hop:      {cause.hop}: {hops[cause.hop]}",
        f"  severity: {SEVERITIES[cause.severity]}",
        f"  symptom:  {cause.symptom}",
        f"  evidence: {cause.evidence}",
        f"  fix:      {fill_placeholders(cause.fix, PAGE_NAMES)}",
    ]
    if family := find_family(cause.code):
        lines.append(f"  family:   {family}: {', '.join(FAMILIES[family])}")
    return "\n".join(lines)


FAMILIES: dict[str, tuple[str, ...]] = {
    "slow DNS": ("consul_dns_slow", "dns_slow"),
    "no DNS server": ("cluster_dns_down", "dns_no_endpoints"),
    "denied egress": ("caller_egress_denied", "egress_policy_denies"),
    "unreachable Service address": ("service_address_dead", "import_unreachable", "service_not_forwarded"),
    "missing proxy": ("source_sidecar_missing", "sidecar_missing", "proxies_missing"),
    "unready proxy": ("sidecar_down", "proxies_not_ready", "source_proxy_down"),
    "hanging proxy": ("envoy_hangs", "proxies_envoy_silent", "proxies_relay_silent"),
    "rejected configuration": ("xds_rejected", "proxies_config_rejected"),
    "rejected ACL token": ("proxy_token_unknown", "proxies_token_rejected"),
    "connection limit": ("connection_limit", "proxies_connection_limit"),
    "missing route in a gateway": ("gateway_unknown_service", "gateway_lacks_route"),
    "packet loss": ("packet_loss", "handshakes_lost"),
    "slow network": ("network_slow", "round_trip_slow"),
    "dropped large packets": ("mtu_black_hole", "large_packets_dropped"),
    "blocked port": ("gateway_port_blocked", "port_filtered"),
    "blocked replies": ("link_cut_one_way", "replies_lost"),
    "blocked handshakes": ("handshake_blocked", "tls_name_filtered"),
    "expired certificate": ("leaf_expired", "proxies_certificate_expired", "tls_certificate_expired"),
    "denied caller": (
        "intention_deny",
        "intention_deny_wildcard",
        "intention_missing",
        "exposure_denied",
        "mesh_policy_denies",
    ),
    "no ready pods": ("health_critical", "application_no_pods", "destination_not_ready", "service_no_pods"),
    "one failing pod": (
        "instance_unreachable",
        "application_pod_avoided",
        "application_pod_differs",
        "endpoint_failing",
    ),
    "no listener": (
        "service_not_listening",
        "wrong_port",
        "service_refuses",
        "application_refuses",
        "destination_not_listening",
    ),
    "listener on loopback": ("service_loopback_only", "destination_loopback_only"),
    "wrong protocol": ("protocol_mismatch", "application_protocol", "response_not_http", "response_other_protocol"),
    "closed connection": ("service_closes", "application_closes", "response_aborted"),
    "refused client": ("application_rejects_proxy", "server_refuses"),
    "server errors": ("service_errors", "application_errors", "response_error"),
    "slow responses": ("service_slow", "application_slow", "exposure_slow", "response_slow", "response_missing"),
    "restart": ("recent_oom_kill", "exposure_oom_kill", "container_restarted"),
}


def find_family(code: str) -> str:
    """Return the name of a code's family, or an empty string."""
    return next((name for name, codes in FAMILIES.items() if code in codes), "")
