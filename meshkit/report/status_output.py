"""Convert the state of a federation to tables and JSON-ready data.

The text must stay short for many clusters. So it lists only the first problems, only the broken ones of many links,
and versions only if they differ. JSON has everything. The deadline is the day on which a federation needs a person,
which ``federate`` shows too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import meshkit
from meshkit.base.model.federation import host_port
from meshkit.base.model.federation_state import (
    CertificateState,
    DatacenterState,
    Deadline,
    FederationState,
    LinkState,
    ListedProblem,
    LostNode,
    ProgramState,
)
from meshkit.base.process import invocation
from meshkit.mesh.consul.consul_names import SERVER_CERT
from meshkit.report import site_output
from meshkit.report.formatting import NOTHING, Table, count, format_time

COLUMNS = (
    "datacenter",
    "role",
    "context",
    "kubernetes",
    "servers",
    "leader",
    "gateway",
    "gateways",
    "cert ends",
    "consul",
)
PLAIN_COLUMNS = ("cluster", "context", "kubernetes")
SIGNS = {"error": "✘", "unknown": "?", "warning": "!"}
MAX_PROBLEMS = 20
MAX_CONSEQUENCES = 5

MAX_LINKS = 20
"""Maximum number of links that the table lists completely. With more links, the table lists only broken links."""

MAX_SITES = 20

MAX_PROGRAMS = 4
"""Maximum number of programs that a datacenter's line names. JSON lists all of them."""


def as_json(seen: FederationState) -> dict[str, Any]:
    """Return the state of a federation as JSON-ready data. Times are in UTC (RFC 3339)."""
    return {
        "federation": seen.federation,
        "healthy": seen.healthy,
        "examined": seen.examined,
        "problems": [problem_as_json(problem) for problem in seen.problems],
        "seen_at": format_time(seen.seen_at.timestamp()),
        "datacenters": [_datacenter(dc) for dc in seen.datacenters],
        "links": [
            {
                "from": link.source,
                "to": link.target,
                "healthy": link.healthy,
                "known": link.is_known,
                "reason": link.reason,
            }
            for link in seen.links
        ],
        "sites": list(map(site_output.as_json, seen.sites)),
        "unfinished_rotations": list(seen.unfinished_rotations),
        "old_root_until": format_time(seen.old_root_until.timestamp()) if seen.old_root_until else None,
        "deadline": deadline_as_json(seen.deadline),
    }


def problem_as_json(problem: ListedProblem) -> dict[str, Any]:
    """Return a problem as JSON-ready data."""
    return {
        "severity": problem.severity,
        "subject": problem.subject,
        "text": problem.text,
        "fix": problem.fix,
        "code": problem.code,
        "caused_by": problem.caused_by,
        "since": format_time(problem.since) if problem.since else None,
    }


def as_tables(seen: FederationState) -> Iterator[Table]:
    """Yield a table of datacenters and a table of links. If there are over MAX_LINKS links, list only broken links."""
    if not seen.federation:
        yield PLAIN_COLUMNS, [(dc.name, dc.context, dc.version or NOTHING) for dc in seen.datacenters]
        return
    yield COLUMNS, [_row(dc) for dc in seen.datacenters]
    shown = seen.links if len(seen.links) <= MAX_LINKS else [link for link in seen.links if not link.healthy]
    if shown:
        rows = [(link.source, link.target, _describe_link(link), link.reason) for link in shown]
        yield ("from", "to", "link", "reason"), rows
    if 0 < len(seen.sites) <= MAX_SITES:
        yield site_output.as_table(seen.sites)


def _describe_link(link: LinkState) -> str:
    if not link.is_known:
        return "unknown"
    return "healthy" if link.healthy else "broken"


def remarks(seen: FederationState) -> Iterator[str]:
    """Yield lines with the deadline, the problems, the versions that differ, and the verdict."""
    if seen.deadline and seen.deadline.at > seen.seen_at:
        yield invocation.complete_hint(describe_deadline(seen.deadline))
    yield from describe_problems(seen.problems)
    yield from _describe_versions(seen)
    if seen.unfinished_rotations and not seen.due_rotations:  # a problem names the due ones
        command = f"meshkit rotate {' '.join(seen.unfinished_rotations)} --federation {seen.federation}"
        yield f"! a rotation is unfinished, so old secrets can still be valid. To finish it, run: {command}"
    if seen.old_root_until:
        yield f"! Consul's sidecars accept a revoked root CA until {seen.old_root_until:%Y-%m-%d %H:%M} UTC"
    if len(seen.links) > MAX_LINKS:
        yield f"{sum(link.healthy for link in seen.links):,} of {len(seen.links):,} links are healthy"
    if len(seen.sites) > MAX_SITES:
        online = sum(each.state == "online" for each in seen.sites)
        yield f"{online} of {len(seen.sites)} sites are online; to list them, run: meshkit site list"
    subject = f"federation {seen.federation} is" if seen.federation else "the clusters are"
    yield f"examined {seen.examined}"
    yield f"{subject} {_get_verdict(seen)}"


def describe_problems(problems: Sequence[ListedProblem]) -> Iterator[str]:
    """Yield the first problems with their fixes. Their first consequences are indented, and have no fix."""
    families: list[list[ListedProblem]] = []
    for each in problems:
        if each.caused_by and families:
            families[-1].append(each)
        else:
            families.append([each])
    shown = [family[: 1 + MAX_CONSEQUENCES] for family in families[:MAX_PROBLEMS]]
    fixes = set()
    for cause, *consequences in shown:
        yield _describe_problem(cause)
        if cause.fix and not (cause.severity == "unknown" and cause.fix in fixes):
            yield f"    hint: {cause.fix}"
        fixes.add(cause.fix)
        if consequences:
            yield "    consequences:"
            yield from (f"      {_describe_problem(each)}" for each in consequences)
    if hidden := len(problems) - sum(map(len, shown)):
        yield f"{count(hidden, 'more problem')}; to list all of them, add --output json"


def _describe_problem(problem: ListedProblem) -> str:
    is_named = problem.subject == problem.category or problem.text.startswith(f"{problem.subject}: ")
    text = problem.text if is_named else f"{problem.subject}: {problem.text}"
    return f"{SIGNS[problem.severity]} {text}"


def _get_verdict(seen: FederationState) -> str:
    if seen.healthy:
        return "healthy"
    is_unknown = any(each.verdict == "skip" for each in seen.checks)
    return "not healthy; a part of the state is unknown" if is_unknown else "not healthy"


def _describe_versions(seen: FederationState) -> Iterator[str]:
    """Yield the agents and proxies whose version differs from the command's, and what to do about them."""
    older = list(_describe_programs(seen, "older", lambda program: program.is_older))
    newer = list(_describe_programs(seen, "newer", lambda program: program.is_newer))
    yield from older
    yield from newer
    if newer:
        yield "update meshkit on this machine, because this version's federate and expose would replace the newer ones"
    elif older:
        first = "commit new files from meshkit render, then " if seen.is_gitops else ""
        yield f"to update the agents and proxies, {first}run: meshkit federate --federation {seen.federation}"


def _describe_programs(seen: FederationState, age: str, has_age: Callable[[ProgramState], bool]) -> Iterator[str]:
    for dc in seen.datacenters:
        if programs := list(filter(has_age, dc.programs)):
            yield f"~ {dc.name}: {age} than meshkit {meshkit.__version__}: {_list_programs(programs)}"


def _list_programs(programs: Sequence[ProgramState]) -> str:
    names = [
        f"agent {each.version}" if each.kind == "agent" else f"proxies {each.version} in namespace {each.namespace}"
        for each in programs[:MAX_PROGRAMS]
    ]
    more = len(programs) - len(names)
    return ", ".join(names) + (f", and {more:,} more" if more else "")


def _row(dc: DatacenterState) -> tuple[str, ...]:
    ready = sum(server.healthy for server in dc.servers)
    ends = next((c for c in dc.certificates if c.name == SERVER_CERT), None)
    return (
        dc.name,
        "primary" if dc.primary else "secondary",
        dc.context,
        dc.version or NOTHING,
        NOTHING if dc.error else f"{ready}/{len(dc.servers)}",
        _leader(dc) or NOTHING,
        host_port(dc.gateway.address, dc.gateway.port) if dc.gateway.address else NOTHING,
        NOTHING if dc.error else f"{dc.gateway.ready}/{dc.gateway.desired}",
        f"{ends.not_after:%Y-%m-%d}" if ends else NOTHING,
        dc.consul_version or NOTHING,
    )


def _leader(dc: DatacenterState) -> str:
    """Return the pod name of Consul's leader, or the leader's address if no pod has this address."""
    address = dc.consul.leader.rpartition(":")[0].strip("[]") if dc.consul else ""
    return next((server.name for server in dc.servers if server.address == address), address)


def _datacenter(dc: DatacenterState) -> dict[str, Any]:
    leader = _leader(dc)
    return {
        "name": dc.name,
        "context": dc.context,
        "primary": dc.primary,
        "kubernetes": dc.version,
        "consul": dc.consul_version,
        "servers": [{"name": s.name, "healthy": s.healthy, "leader": s.name == leader} for s in dc.servers],
        "gateway": {
            "address": dc.gateway.address,
            "resolved": list(dc.gateway.resolved),
            "port": dc.gateway.port,
            "ready": dc.gateway.ready,
            "desired": dc.gateway.desired,
        },
        "certificates": [_certificate(certificate) for certificate in dc.certificates],
        "drift": [dc.drift_error] if dc.drift_error else list(dc.drift),
        "programs": [_program(program) for program in dc.programs],
        "lost_nodes": [_lost_node(node) for node in dc.lost_nodes],
        "error": dc.error or dc.consul_error,
    }


def _lost_node(node: LostNode) -> dict[str, Any]:
    return {"name": node.name, "zone": node.zone, "not_ready": node.is_reported, "pods": list(node.pods)}


def _certificate(certificate: CertificateState) -> dict[str, str]:
    return {
        "name": certificate.name,
        "not_after": format_time(certificate.not_after.timestamp()),
        "fingerprint": certificate.fingerprint,
    }


def _program(program: ProgramState) -> dict[str, Any]:
    return {
        "kind": program.kind,
        "namespace": program.namespace,
        "version": program.version,
        "older": program.is_older,
        "newer": program.is_newer,
    }


def describe_deadline(deadline: Deadline) -> str:
    """Return one line that ends with the command."""
    return f"{deadline.subject} expires on {deadline.at:%Y-%m-%d}; before that day, run: {deadline.command}"


def deadline_as_json(deadline: Deadline | None) -> dict[str, str] | None:
    """Return a deadline as JSON-ready data, or None if it is unknown."""
    if deadline is None:
        return None
    return {"at": format_time(deadline.at.timestamp()), "subject": deadline.subject, "command": deadline.command}
