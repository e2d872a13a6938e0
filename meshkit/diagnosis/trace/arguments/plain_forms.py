"""Parse the forms that need no federation: URLs, full names, and short names such as ``deploy/caller``.

Errors quote an argument only if it has the form of a name, because other texts can contain passwords.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from meshkit.base.errors import UsageError
from meshkit.diagnosis.trace.common.dns_labels import LABEL
from meshkit.diagnosis.trace.exposed.names import parse_host
from meshkit.diagnosis.trace.plain.arguments import MAX_PORT, ObjectName, Target, create_destination_error, parse_target

NAME = r"[a-z0-9][-a-z0-9.]{0,252}"
MAX_LENGTH = 2048
WORKLOAD = re.compile(rf"(.+)/({LABEL})/({NAME})")
SERVICE = re.compile(rf"(.+)/({LABEL})/({LABEL})(?::({LABEL}))?")
SHORT = re.compile(rf"(?:(?P<prefix>[-a-zA-Z0-9.]{{1,63}})/)?(?P<name>{NAME})(?::(?P<port>{LABEL}))?")
SERVICE_HOST = re.compile(rf"(?P<name>[a-z][-a-z0-9]{{0,62}})(?:\.(?P<namespace>{LABEL})(?:\.svc(?:\.[-a-z.]*)?)?)?")
HOST_WITH_PATH = re.compile(r"(?:[-\w.]+|\[[0-9a-fA-F:.]+\]):[0-9]+/")
SPELLINGS = {
    "Pod": r"po|pods?(\.v1\.?)?",
    "Service": r"svc|services?(\.v1\.?)?",
    "Deployment": r"(deploy|deployments?)((\.v1)?\.apps)?",
    "StatefulSet": r"(sts|statefulsets?)((\.v1)?\.apps)?",
    "DaemonSet": r"(ds|daemonsets?)((\.v1)?\.apps)?",
    "ReplicaSet": r"(rs|replicasets?)((\.v1)?\.apps)?",
    "Job": r"jobs?((\.v1)?\.batch)?",
}
EXPECTED_DESTINATION = "expected a URL, HOST:PORT or CONTEXT/NAMESPACE/SERVICE[:PORT]"
FULL_EXAMPLE = "follow this example: meshkit trace eks/shop/frontend http://backend.example:8080"
EXAMPLE = "follow this example: meshkit trace deploy/frontend svc/backend -n shop"


@dataclass(frozen=True)
class ShortName:
    """The parts of ``[KIND/]NAME[:PORT]`` or ``NAMESPACE/NAME[:PORT]``. Missing parts are empty."""

    name: str
    kind: str = ""
    namespace: str = ""
    port: str = ""

    def expand(self, context: str, namespace: str) -> ObjectName:
        """Return the full name. ``namespace`` applies if the argument has none."""
        return ObjectName(context, self.namespace or namespace, self.name, port=self.port, kind=self.kind)


def parse_short(text: str) -> ShortName | None:
    """Return the parts of an argument without a context, or None if it has another form."""
    if not (found := SHORT.fullmatch(text)):
        return None
    prefix, name, port = found.groups("")
    kind = next((kind for kind, pattern in SPELLINGS.items() if re.fullmatch(pattern, prefix.lower())), "")
    if prefix and not kind and not re.fullmatch(LABEL, prefix):
        return None
    return ShortName(name, kind=kind, namespace="" if kind else prefix, port=port)


def check_namespace(namespace: str) -> None:
    """Raise UsageError unless the text is the name of a namespace."""
    if not re.fullmatch(LABEL, namespace):
        raise UsageError("invalid namespace: expected lowercase letters, digits and dashes", hint=EXAMPLE)


def parse_source(text: str) -> ShortName | ObjectName:
    """Parse a source with or without its context."""
    if "://" in text:
        raise UsageError("invalid source: expected a workload or pod, and the URL after it", hint=EXAMPLE)
    if text.count("/") > 1:
        return _parse_full_source(text)
    if not (short := parse_short(text)) or short.port:
        raise UsageError("invalid source: expected KIND/NAME, NAMESPACE/NAME or CONTEXT/NAMESPACE/WORKLOAD", EXAMPLE)
    return short


def parse_destination(text: str, path: str, is_context: Callable[[str], bool]) -> ShortName | ObjectName | Target:
    """Parse a destination. ``HOST:PORT`` stays a host that the source resolves, even if a Service has that name."""
    if HOST_WITH_PATH.match(text) and text.isprintable() and " " not in text and len(text) <= MAX_LENGTH:
        service = SERVICE.fullmatch(text)
        if not service or not is_context(service[1]):
            return parse_target(text, path)
    short = parse_short(text)
    if not short or ("/" not in text and short.port.isdigit()):
        return _parse_full_destination(text, path)
    if short.port.isdigit() and not 1 <= int(short.port) <= MAX_PORT:
        raise UsageError(f"invalid destination: expected a port from 1 to {MAX_PORT}", hint=EXAMPLE)
    if short.kind == "Pod":
        return short
    if short.kind not in ("", "Service"):
        hint = f"name its Service, such as svc/{short.name}, or one of its pods as pod/NAME:PORT"
        raise UsageError(f"invalid destination: a {short.kind} has no address", hint)
    host = SERVICE_HOST.fullmatch(short.name)
    if not host or parse_host(short.name).is_full:  # an export is not the local Service with the same name
        hint = f"add a port or a scheme, such as {short.name}:443 or https://{short.name}"
        raise UsageError(f"invalid destination: {short.name} is no Service, so it needs a port number", hint)
    return ShortName(host["name"], kind=short.kind, namespace=host["namespace"] or short.namespace, port=short.port)


def _parse_full_source(text: str) -> ObjectName:
    """Parse ``CONTEXT/NAMESPACE/WORKLOAD``. The context can contain slashes, as the ARNs of EKS do."""
    if len(text) > MAX_LENGTH or not (found := WORKLOAD.fullmatch(text)):
        raise UsageError("invalid source: expected CONTEXT/NAMESPACE/WORKLOAD", hint=FULL_EXAMPLE)
    return ObjectName(*found.groups())


def _parse_full_destination(text: str, path: str) -> Target | ObjectName:
    """Parse a URL, ``HOST:PORT`` or ``CONTEXT/NAMESPACE/SERVICE[:PORT]``. Errors never quote the text."""
    if len(text) > MAX_LENGTH or not text.isprintable() or " " in text.rpartition("/")[2]:
        raise create_destination_error(f"expected at most {MAX_LENGTH} characters and no spaces")
    if "://" in text or "/" not in text:
        return parse_target(text, path)
    if not (found := SERVICE.fullmatch(text)):
        raise create_destination_error(EXPECTED_DESTINATION)
    service = ObjectName(*found.groups(""))
    if service.port.isdigit() and not 1 <= int(service.port) <= MAX_PORT:
        raise create_destination_error(f"expected a port from 1 to {MAX_PORT}")
    return service
