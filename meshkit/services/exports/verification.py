"""Verify that the controllers read from each other, that names resolve, and that namespaces are isolated."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ConflictError
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import NONE, SHARED_NAMESPACE, Place, SharedExposure
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import obstacles
from meshkit.services.exports import reader, zones
from meshkit.services.exports.pod import import_objects
from meshkit.services.exports.pod.documents import IMPORT_FAILED
from meshkit.services.expose import isolation, proxy_status

TASK = "exports"


def act(context: Context) -> None:
    """Wait until each cluster has the exports of all others, and can call its controller by name."""
    tested = context.each(partial(_verify, context))
    isolation.examine(context, list(tested.values()))


STEP = Step(
    name=TASK,
    result="all clusters follow ServiceExports",
    plan=lambda _: (Change("verify", "the exchange of ServiceExports, their names and their isolation"),),
    act=act,
    expected_s=30,
)


def _verify(context: Context, dc: Datacenter) -> SharedExposure:
    """Verify a cluster, and return the exposure of its controller with only the local caller."""
    place = Place(dc.name, SHARED_NAMESPACE)
    own = next(each for each in context.federation.controllers if place in each.servers)
    context.wait(TASK, dc.name, partial(_find_silent, context, dc), hint="find the cause: meshkit check")
    if context.federation.zone != NONE:
        found = zones.read(context, dc, context.federation.zone)
        call = partial(_call, context, place, own)
        obstacles.check(context, TASK, dc, found, call)
        if call() and not zones.report_commands(context, dc, found, enabled=True):
            context.wait(TASK, dc.name, call, hint=obstacles.create_timeout_hint(dc, found))
    return replace(own, callers=(place,)).with_listeners(reader.read_state(context, dc).listeners.by_key)


def _find_silent(context: Context, dc: Datacenter) -> str:
    state = reader.read_state(context, dc)
    refused = {each.export for each in state.problems if each.reason == IMPORT_FAILED}
    for controller in (each for each in context.federation.controllers if each.full_name in refused):
        _check_admission(context, dc, controller)
    silent = {each.export for each in state.problems}
    for each in context.federation.controllers:
        if each.datacenters[0] not in state.entries or each.full_name in silent:
            return f"exports of {each.datacenters[0]} not received yet"
    return ""


def _check_admission(context: Context, dc: Datacenter, exposure: SharedExposure) -> None:
    """Raise the cluster's error if it still refuses an import's Service. The controller's report may be outdated."""
    for service in import_objects.create_services(exposure):
        with suppress(ConflictError):
            context.kube[dc.name].validate(service)


def _call(context: Context, place: Place, exposure: SharedExposure) -> str:
    """Return why a proxy's request or its own test of the name fails, or an empty string."""
    (key,) = exposure.list_keys()
    answer = proxy_status.send_request(context, place, key, "/ready")
    failures = (page.get("name_failures", {}).get(key) for page in proxy_status.read_pods(context, place).values())
    error = answer["error"] or next(filter(None, failures), "")
    return f"can't call {exposure.dns_name} yet: {error}" if error else ""
