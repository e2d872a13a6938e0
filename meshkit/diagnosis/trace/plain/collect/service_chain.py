"""List the Services that a path leads through, including those that only provide a name."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.kubernetes import Manifest, get_name
from meshkit.diagnosis.trace.engine.result import PathService
from meshkit.diagnosis.trace.plain.collect.backends import find_service
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

MAX_ALIASES = 8


def list_services(evidence: PlainEvidence, home: Objects) -> list[PathService]:
    """Return the Services in the order of the path. ``home`` is the source's cluster."""
    found = list(_follow_name(home, evidence.target.host, evidence.target.port))
    for leg in (evidence.first, evidence.second):
        if leg and (backend := leg.backend) and backend.service:
            known = {(each.context, each.namespace, each.name) for each in found}
            if (backend.context, backend.namespace, backend.name) not in known:
                found.append(PathService(backend.context, backend.namespace, name=backend.name, port=backend.port))
    return found


def _follow_name(home: Objects, host: str, port: int) -> Iterator[PathService]:
    for _ in range(MAX_ALIASES):
        service, member = _find_owner(home, host)
        if not service:
            return
        yield PathService(home.context, service["metadata"]["namespace"], get_name(service), port=port, member=member)
        host = service["spec"].get("externalName", "")


def _find_owner(home: Objects, host: str) -> tuple[Manifest | None, str]:
    """Return the Service that publishes a name, and the member's hostname if the name has one."""
    if service := find_service(home, host):
        return service, ""
    member, _, rest = host.partition(".")
    return find_service(home, rest), member
