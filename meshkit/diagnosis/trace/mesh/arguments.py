"""Parse and validate ``DATACENTER/SERVICE`` arguments."""

from __future__ import annotations

import difflib

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Federation
from meshkit.diagnosis.trace.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.url_path import check_url_path
from meshkit.mesh.federation.config_entries.service_intentions import SERVICE


def parse_path(federation: Federation, source: str, destination: str) -> ServicePath:
    """Return the path between two services, or raise UsageError."""
    return ServicePath(find_service(federation, source), find_service(federation, destination))


def parse_service(text: str) -> ServiceRef:
    """Parse an argument without looking up the datacenter, or raise UsageError."""
    datacenter, slash, service = text.partition("/")
    if not datacenter or not slash or not SERVICE.fullmatch(service):
        raise UsageError(
            f"invalid service {text!r}: expected DATACENTER/SERVICE, such as aks/backend",
            hint="name both services with their datacenters: meshkit trace eks/frontend aks/backend",
        )
    return ServiceRef(datacenter, service)


def find_service(federation: Federation, text: str) -> ServiceRef:
    """Parse an argument, and raise UsageError if the federation has no such datacenter."""
    found = parse_service(text)
    known = [dc.name for dc in federation.datacenters]
    if found.datacenter not in known:
        near = difflib.get_close_matches(found.datacenter, known, 1)
        hint = f"use {near[0]}/{found.service}" if near else f"use one of these datacenters: {', '.join(known)}"
        raise UsageError(f"federation {federation.name} has no datacenter {found.datacenter}", hint=hint)
    return found


def check_arguments(source: str, destination: str, path: str) -> None:
    """Raise UsageError for invalid arguments, without connecting to a cluster."""
    check_url_path(path)
    for text in (source, destination):
        parse_service(text)
