"""Expand arguments in the style of kubectl, such as ``deploy/caller`` and ``svc/web``, without contacting a cluster.

Errors quote an argument only if it has the form of a name, because other texts can contain passwords.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from meshkit.base.errors import UsageError
from meshkit.diagnosis.trace.plain import arguments
from meshkit.diagnosis.trace.plain.arguments import LABEL, MAX_PORT, ObjectName, Target

NAME = r"[a-z0-9][-a-z0-9.]{0,252}"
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
EXAMPLE = "follow this example: meshkit trace deploy/frontend svc/backend -n shop"


@dataclass(frozen=True)
class KindName(ObjectName):
    """An object of the kind that the user named."""

    kind: str = ""


@dataclass(frozen=True)
class ShortName:
    """The parts of ``[KIND/]NAME[:PORT]`` or ``NAMESPACE/NAME[:PORT]``. Missing parts are empty."""

    name: str
    kind: str = ""
    namespace: str = ""
    port: str = ""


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
        return arguments.parse_source(text)
    if not (short := parse_short(text)) or short.port:
        raise UsageError("invalid source: expected KIND/NAME, NAMESPACE/NAME or CONTEXT/NAMESPACE/WORKLOAD", EXAMPLE)
    return short


def parse_destination(text: str, path: str, is_context: Callable[[str], bool]) -> ShortName | ObjectName | Target:
    """Parse a destination. ``HOST:PORT`` stays a host that the source resolves, even if a Service has that name."""
    if HOST_WITH_PATH.match(text) and text.isprintable() and " " not in text and len(text) <= arguments.MAX_LENGTH:
        service = arguments.SERVICE.fullmatch(text)
        if not service or not is_context(service[1]):
            return arguments.parse_target(text, path)
    short = parse_short(text)
    if not short or ("/" not in text and short.port.isdigit()):
        return arguments.parse_destination(text, path)
    if short.port.isdigit() and not 1 <= int(short.port) <= MAX_PORT:
        raise UsageError(f"invalid destination: expected a port from 1 to {MAX_PORT}", hint=EXAMPLE)
    if short.kind == "Pod":
        return short
    if short.kind not in ("", "Service"):
        hint = f"name its Service, such as svc/{short.name}, or one of its pods as pod/NAME:PORT"
        raise UsageError(f"invalid destination: a {short.kind} has no address", hint)
    if not (host := SERVICE_HOST.fullmatch(short.name)):
        hint = f"add a port or a scheme, such as {short.name}:443 or https://{short.name}"
        raise UsageError(f"invalid destination: {short.name} is no Service, so it needs a port number", hint)
    return ShortName(host["name"], kind=short.kind, namespace=host["namespace"] or short.namespace, port=short.port)


def expand(short: ShortName, context: str, namespace: str) -> KindName:
    """Return the full name. ``namespace`` applies if the argument has none."""
    return KindName(context, short.namespace or namespace, short.name, port=short.port, kind=short.kind)
