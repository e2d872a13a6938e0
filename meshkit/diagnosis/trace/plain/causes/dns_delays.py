"""Detect lookups that are slow, or that fail only sometimes."""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems
from meshkit.base.model.thresholds import SLOW_STEP_S
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes.dns import LOGS
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.watch_log import Phase

CAUSES = Causes[PlainEvidence]("dns")
SEARCH_S = 0.1


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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
