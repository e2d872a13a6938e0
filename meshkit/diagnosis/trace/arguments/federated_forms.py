"""Parse the forms that name a federation's datacenters: services in Consul, and exposed Services."""

from __future__ import annotations

import re

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Place
from meshkit.diagnosis.trace.arguments.plain_forms import NAME
from meshkit.diagnosis.trace.common.dns_labels import LABEL
from meshkit.diagnosis.trace.engine.hops import ServiceRef
from meshkit.diagnosis.trace.exposed.names import ZONES, ExposedName, Origin, parse_host
from meshkit.mesh.consul.consul_names import SERVICE_NAME

ORIGIN = re.compile(rf"([^/]+)/({LABEL})(?:/({NAME}))?")
DOMAIN = r"(\.\2\.svc(?:\.cluster\.local)?)?"
"""The end of a full name, with the destination's namespace."""

HOST = rf"(?:{LABEL}\.)?{LABEL}|(?:(?:{LABEL}\.){{2}}){{1,2}}svc\.(?:{ZONES})"
DESTINATION = re.compile(rf"([^/]+)/(?:({LABEL})/)?({HOST}){DOMAIN}(?::([0-9]{{1,5}}))?")
EXPECTED = "expected DATACENTER/SERVICE or CLUSTER/NAMESPACE"
EXAMPLE = "follow this example: meshkit trace aks/shop eks/shop/backend:8080"


def parse_service(text: str) -> ServiceRef:
    """Parse ``DATACENTER/SERVICE``, or raise UsageError."""
    datacenter, slash, service = text.partition("/")
    if not datacenter or not slash or not SERVICE_NAME.fullmatch(service):
        raise UsageError(
            f"invalid service{_quote(text)}: expected DATACENTER/SERVICE, such as aks/backend",
            hint="name both services with their datacenters: meshkit trace eks/frontend aks/backend",
        )
    return ServiceRef(datacenter, service)


def parse_origin(text: str) -> Origin:
    """Parse ``CLUSTER/NAMESPACE[/WORKLOAD]``, or raise UsageError."""
    if not (found := ORIGIN.fullmatch(text)):
        raise UsageError(f"invalid source{_quote(text)}: {EXPECTED}[/WORKLOAD]", EXAMPLE)
    datacenter, namespace, workload = found.groups("")
    return Origin(Place(datacenter, namespace), workload)


def parse_exposed(text: str) -> ExposedName:
    """Parse ``CLUSTER/[NAMESPACE/]HOST[:PORT]``, or raise UsageError."""
    if not (found := DESTINATION.fullmatch(text)):
        raise UsageError(f"invalid destination{_quote(text)}: {EXPECTED}/NAME[:PORT]", EXAMPLE)
    datacenter, namespace, host, domain, port = found.groups("")
    return ExposedName(Place(datacenter, namespace), parse_host(host), domain=domain, port=port)


def _quote(text: str) -> str:
    """Return an argument for an error, unless it can contain a password or a query."""
    return "" if re.search(r"[@?=]|://", text) else f" {text!r}"
