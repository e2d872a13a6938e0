"""Prepare a change of the traffic rules."""

from __future__ import annotations

from functools import partial

from meshkit.clusters.concurrent_calls import Call, call_all
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import export_reader
from meshkit.services.expose.traffic_rules import Steering


def prepare(context: Context, service: str, datacenter: str | None) -> Steering:
    """Read the current rules, and name lost nodes. Both happen at once, so an unreachable cluster delays only once."""
    calls: dict[str, Call] = {
        "rules": lambda: Steering(export_reader.add_exports(context), service, datacenter),
        "nodes": partial(node_loss.find, context, context.clusters),
    }
    results, errors = call_all(calls)
    if "rules" in errors:
        raise errors["rules"]
    node_loss.report(context, results.get("nodes", {}), "proxies there apply the rules when they return")
    steering: Steering = results["rules"]
    return steering
