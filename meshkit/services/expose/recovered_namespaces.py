"""Create the namespaces of exposures in the new clusters of a recovery, where no user can have deleted them."""

from __future__ import annotations

from functools import partial

from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import Place
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import namespaces, proxy_index
from meshkit.services.expose.proxy_config import find_places


def _find_needed(context: Context) -> list[Place]:
    """Return the missing namespaces of new clusters. Omit exposures that users have abandoned in the other clusters."""
    absent = namespaces.find_absent(context, find_places(context.federation.exposures))
    listed = {place for found in context.each(partial(proxy_index.read, context)).values() for place in found}
    deleted = listed & absent.keys()  # a new cluster lists no namespaces yet
    used = []
    for each in context.federation.exposures:
        groups = ({*each.servers}, {*each.callers}, listed & {*each.servers, *each.callers})
        if not any(places and places <= deleted for places in groups):
            used.append(each)
    return [place for place in find_places(used) if place not in listed and absent.get(place) == namespaces.MISSING]


def _plan(context: Context) -> tuple[Change, ...]:
    return tuple(Change("create", f"namespace {each.namespace}", each.datacenter) for each in _find_needed(context))


def _act(context: Context) -> None:
    def create(place: Place) -> None:
        # The namespace belongs to its team, so it gets none of meshkit's labels.
        manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": place.namespace}}
        context.kube[place.datacenter].create(manifest)
        context.observe(Note(f"created namespace {place.namespace} for its proxies", place.datacenter))

    # The step for the proxies warns of a namespace that a cluster has refused.
    namespaces.try_each(context, create, _find_needed(context))


STEP = Step(
    name="namespaces",
    result="prepared the namespaces of exposures",
    plan=_plan,
    act=_act,
    expected_s=1,
    is_independent=True,
)
"""A step that must run before those for proxies."""
