"""Guess the protocol of a destination for which the user named no URL."""

from __future__ import annotations

import re
from collections.abc import Iterator

from meshkit.base.kubernetes import Manifest, get_containers, get_value
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

HINTS = (
    ("https", r"https|wss", (443, 6443, 8443, 9443)),
    ("grpc", r"grpc", (4317, 50_051)),
    ("grpcs", r"grpcs", ()),
    ("h2c", r"h2c|http2", ()),
    ("postgres", r"postgres(ql)?|pgbouncer", (5432, 6432)),
    ("mysql", r"mysql|mariadb", (3306,)),
    ("redis", r"redis|valkey", (6379, 26_379)),
    ("ssh", r"ssh|sftp", (22,)),
    ("tcp", r"tcp|tls|mongo(db)?|kafka|amqp", (21, 25, 53, 587, 1433, 5672, 9042, 9092, 11_211, 27_017)),
    ("http", r"http|web|ws", (80, 8000, 8080)),
)
"""Each scheme with the port names and numbers that imply it."""

DNS_PORT = 53


def choose_scheme(evidence: PlainEvidence, *, by_pod_port: bool = True) -> str:
    """Return the scheme that the user or the objects name, or that is usual for the port, or an empty string."""
    backend = evidence.first.backend
    target = evidence.target
    if evidence.transport == "UDP":
        return "dns" if target.scheme == "dns" or target.port == DNS_PORT else "udp"
    port, endpoints = (backend.service_port, backend.ready[:1]) if backend else ({}, [])
    found = [target.scheme, _match_name(str(port.get("appProtocol") or port.get("name") or port.get("targetPort")))]
    found += [scheme for each in endpoints if each.pod for scheme in _list_in_pod(each.pod, each.port)]
    for number in (target.port, *(each.port for each in endpoints if by_pod_port)):
        found += [scheme for scheme, _, ports in HINTS if number in ports]
    default = "http" if target.path != "/" or evidence.headers else ""
    return next((scheme for scheme in found if scheme), default)


def _match_name(name: str) -> str:
    """Return the scheme of the first word. Charts also name ports like tcp-postgresql."""
    words = name.lower().rpartition("/")[2].split("-")
    if words[:2] == ["grpc", "web"]:
        return "http"
    found = [next((scheme for scheme, pattern, _ in HINTS if re.fullmatch(pattern, word)), "") for word in words[:2]]
    return (found[-1] or "tcp") if found[0] == "tcp" else found[0]


def _list_in_pod(pod: Manifest, port: int) -> Iterator[str]:
    for container in get_containers(pod):
        names = [each.get("name", "") for each in container.get("ports") or () if each["containerPort"] == port]
        for kind in ("readinessProbe", "livenessProbe"):
            if (probe := get_value(container, f"{kind}.httpGet")) and probe["port"] in (port, *names):
                yield probe.get("scheme", "HTTP").lower()
            if get_value(container, f"{kind}.grpc.port") == port:
                yield "grpc"
        yield from map(_match_name, names)
