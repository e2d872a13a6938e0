"""Judge the JSON of ``trace`` and ``status`` by the injected fault and by what the plain client saw."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

TOLERATED = 0.02
"""The share of failed or slow requests up to which the client counts as unharmed."""

SYMPTOMS = frozenset({"requests_failing", "requests_slow"})
STATUS_SYMPTOMS = frozenset({"proxies_no_response", "proxies_handshakes_failing"})
"""In ``status``, these codes name the proxies only as witnesses, and their fix is a trace."""

NOT_COMPARED = "configuration_drift"
"""With this code, ``status`` tells the on-call role that it can't read Helm's releases."""

HOPS = {
    "caller": "lookup",
    "proxy": "{side} sidecar",
    "gateway": "{side} gateway",
    "link": "network",
    "balancer": "network",  # as for the causes gateway_port_refused and gateway_partly_reachable
    "application": "service",
}
PARTS_IN_CODES = {
    "caller": {"caller"},
    "proxy": {"proxy"},
    "proxies": {"proxy"},
    "gateway": {"gateway", "link", "balancer"},
    "link": {"link", "balancer"},
    "network": {"link", "balancer"},
    "packet": {"link", "balancer"},
    "application": {"application"},
}
"""The problems of ``status`` have no hop. The first word of a code blames these parts, and other words blame none."""

CLAUSE_END = re.compile(r";|\. |\b(?:while|whereas|but|unlike|although)\b")


@dataclass(frozen=True)
class Replicas:
    """The names of the pods of the part that has the fault."""

    faulty: Sequence[str] = ()
    healthy: Sequence[str] = ()


@dataclass(frozen=True)
class Score:
    """``is_right`` means the right place, or two healthy answers without an accusation if there is no fault."""

    is_right: bool
    is_hidden: bool
    falsely_healthy: list[str]
    blamed: list[str]
    unanswered: list[str]

    @property
    def passes(self):
        return self.is_right and not (self.falsely_healthy or self.blamed or self.unanswered)


def score(fault, replicas, client, trace, status):
    """Return the score of a case. ``fault`` is None in a clean run, and a command that printed no JSON has ``{}``."""
    cause = trace.get("cause")
    findings = [("trace", each) for each in (cause, *trace.get("other_findings", ())) if each]
    findings += [("status", each) for each in status.get("problems", ()) if each["code"] != NOT_COMPARED]
    blamed = [
        f"{command}: {each['code']}"
        for command, each in findings
        if each["severity"] != "note" and (not fault or _blames(fault, replicas, each, is_cause=each is cause))
    ]
    healthy = {"trace": trace.get("verdict") == "healthy", "status": status.get("healthy", False)}
    return Score(
        is_right=_names_place(fault, replicas, cause) if fault else all(healthy.values()) and not blamed,
        is_hidden=bool(fault) and max(client["loss"], client["slow"]) <= TOLERATED,
        falsely_healthy=[name for name, is_healthy in healthy.items() if is_healthy and client["loss"] > TOLERATED],
        blamed=list(dict.fromkeys(blamed)),
        unanswered=[name for name, answer in (("trace", trace), ("status", status)) if not answer],
    )


def _names_place(fault, replicas, cause):
    if not cause or not _is_at_hop(fault, cause):
        return False
    return not replicas.healthy or _find_culprits(replicas, cause) == set(replicas.faulty)


def _blames(fault, replicas, finding, *, is_cause):
    if _find_culprits(replicas, finding) & set(replicas.healthy):
        return True
    if "hop" not in finding:
        parts = PARTS_IN_CODES.get(finding["code"].partition("_")[0])
        return bool(parts) and fault.where not in parts and finding["code"] not in STATUS_SYMPTOMS
    is_symptom = finding["code"] in SYMPTOMS and not is_cause
    return not is_symptom and not _is_at_hop(fault, finding)


def _is_at_hop(fault, finding):
    if fault.where == "caller" and not finding["code"].startswith("caller_"):
        return False
    return finding["hop"] == HOPS[fault.where].format(side=fault.side)


def _find_culprits(replicas, finding):
    """Return the replicas in the fix, and in the first clause that names any. Later clauses may compare with others."""
    names = {*replicas.faulty, *replicas.healthy}

    def find(text):
        return names.intersection(re.findall(r"[\w-]+", text))

    clauses = CLAUSE_END.split(finding.get("evidence") or finding.get("text", ""))
    return next(filter(None, map(find, clauses)), set()) | find(finding["fix"])
