"""Detect faults of the servers to which the cluster's DNS forwards a name."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.base.model.thresholds import SLOW_STEP_S
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.arguments import is_private
from meshkit.diagnosis.trace.plain.causes.policies import detect_denial
from meshkit.diagnosis.trace.plain.circumstances import Forwarding
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.messages import NO_DATA, NXDOMAIN, Lookup

CAUSES = Causes[PlainEvidence]("dns")


@CAUSES.add(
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
    good = [f"{server} returns {_describe(found[0])}" for server, found in answers.items() if server not in faults]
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


def _describe(lookup: Lookup) -> str:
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
            disagreeing[server] = f"returns {_describe(lookup)}"
    return disagreeing
