"""Detect why a driver can't use a MongoDB replica set, although a server answers."""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems
from meshkit.base.protocols.mongodb import UNCONFIGURED
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes.dns import describe_lookup
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

CAUSES = Causes[PlainEvidence]("dns")


@CAUSES.add(
    "dns_srv_missing",
    "the host of a mongodb+srv:// URL has no SRV records",
    symptom="the driver reports that _mongodb._tcp doesn't exist",
    evidence="the host has an address, but the lookup of its SRV records fails",
    fix="name the Service's port mongodb, or use a mongodb:// URL",
)
def _detect_dns_srv_missing(e: PlainEvidence) -> Problems:
    if e.replica_set and e.replica_set.failed_srv and not e.failed_lookup:
        fix = "" if e.backend else "add the SRV records, or use a mongodb:// URL"
        yield Problem(describe_lookup(e.replica_set.failed_srv), fix=fix)


@CAUSES.add(
    "member_name_unusable",
    "the replica set advertises a member under a name that the source can't use",
    symptom="the driver connects, and then reports an unknown host that is not in its URL",
    evidence="a name in the answer to hello is localhost, or belongs to no Service and doesn't resolve",
    fix="give the members names that all clients resolve with rs.reconfig(); to use only the URL's host, add "
    "directConnection=true",
)
def _detect_member_name_unusable(e: PlainEvidence) -> Problems:
    found = e.replica_set
    if not found or found.traced in found.seeds or found.traced not in found.advertised or e.works:
        return
    if e.is_loopback:
        yield Problem(f"{e.target.host} is the source pod itself")
    elif e.failed_lookup and not (e.parent or e.backend or e.failed_lookup.silent):
        yield Problem(describe_lookup(e.failed_lookup))


@CAUSES.add(
    "member_primary_missing",
    "all members answer, but none is the primary of the URL's replica set",
    hop="application",
    symptom="the driver's server selection times out",
    evidence="the answers to hello name another replica set, no configuration, or no primary",
    fix="let a majority of the members reach each other; to find the broken path, trace this URL from a member's pod",
)
def _detect_member_primary_missing(e: PlainEvidence) -> Problems:
    found = e.replica_set
    if not found or found.has_primary or found.traced not in found.answers:
        return
    answer = found.answers[found.traced]
    text = ", ".join(f"{name} has {each.reply}" for name, each in found.answers.items())
    if answer.reply == UNCONFIGURED:
        yield Problem(text, fix="create the replica set with rs.initiate(), or add this server with rs.add()")
    elif found.options.replica_set not in ("", answer.replica_set):
        text = f"the URL has replicaSet={found.options.replica_set}, and the server has {answer.replica_set or 'none'}"
        yield Problem(text, fix=f"{'correct' if answer.replica_set else 'remove'} the URL's option replicaSet")
    elif not found.options.is_direct:
        yield Problem(text)
