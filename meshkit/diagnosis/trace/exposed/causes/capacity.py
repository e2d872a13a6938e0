"""Detect proxies that lose data, or that refuse connections at a limit."""

from __future__ import annotations

from meshkit.base.config import proxy_settings
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.services.expose.pod.proxy_names import CLOSED, MEMORY

CAUSES = Causes[ExposedEvidence]("source sidecar")


@CAUSES.add(
    "proxies_lose_data",
    "an exposure's proxies are from a release that loses data",
    symptom="TCP responses can end early without an error, and a few paused readers can stop all ports",
    evidence="a ready proxy runs the program of meshkit 0.1.0, or reports that another pod of its namespace does",
    fix="update the mesh gateways and the proxies of all exposures: meshkit federate",
)
def _detect_old(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        if any(page.get("has_old_pods", True) for page in side.serving.values()):  # old pods lack the key
            text = (
                f"{side.place} has proxies of an older meshkit, which can silently drop the end of TCP responses, "
                "and stall or crash if readers pause"
            )
            # This fails a check, but never explains why a trace's request has failed.
            yield Problem(text, hop=hop, severity="warning" if evidence.answer else "error")


@CAUSES.add(
    "proxies_connection_limit",
    "a calling proxy has reached its limit of connections to a port",
    symptom="new TCP connections to this port close at once, and new requests get HTTP status 503",
    evidence="the proxy is at the limit, or has refused a connection or request in the last minute",
    fix="close unused connections, or raise the limit: meshkit expose proxies {place} --set connections={value}",
)
def _detect_connection_limit(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    cluster = f"to.{path.key}.{path.server.datacenter}"
    for page in evidence.source.serving.values():
        limit = page.get("limits", {}).get("connections")
        if limit and (cluster in page["reached_limits"] or page["open"].get(cluster, 0) >= limit):
            unit = "connections" if path.port.protocol == "tcp" else "requests"
            yield Problem(
                f"a proxy in {path.caller} has reached its limit of {limit} open {unit} to {path.address}",
                names={"place": str(path.caller), "value": str(2 * limit)},
            )


@CAUSES.add(
    "proxies_memory_limit",
    "an exposure's proxy refuses new work to stay within its memory",
    symptom="new connections and requests to all ports of the proxy fail, and large HTTP/2 streams are reset",
    evidence="Envoy's overload manager has acted in the last minute",
    fix="raise the limit: meshkit expose proxies {place} --set memoryLimit={value}",
)
def _detect_memory_limit(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        for pod, page in side.pages.items():
            if MEMORY in page.get("reached_limits", ()):
                limit = page["limits"]["memory_bytes"]
                yield Problem(
                    f"a proxy in {side.place} has refused connections or requests, because Envoy has used half of "
                    f"its memory limit of {proxy_settings.format_bytes(limit)}",
                    hop=hop,
                    severity="warning" if side.is_bypassed(pod) else "error",
                    names={"place": str(side.place), "value": proxy_settings.format_bytes(2 * limit)},
                )


@CAUSES.add(
    "proxies_connection_closed",
    "a proxy or a gateway closes new connections to an exposed port",
    symptom="clients read the end of the stream without any data",
    evidence="a test connection ends, while a second one on the proxies' existing connection stays open",
    fix="find the proxy or gateway that is at a limit: meshkit check --deep",
    severity="suspected",
)
def _detect_closed(evidence: ExposedEvidence) -> Problems:
    if evidence.error == CLOSED and not evidence.is_elsewhere:
        yield Problem(f"a connection to {evidence.path.address} was closed, although the application accepts others")
