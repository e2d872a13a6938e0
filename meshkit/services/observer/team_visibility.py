"""Limit commands to a team's Services. The observer omits other teams' traffic, which must not look like none."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.base.errors import ForbiddenError
from meshkit.base.events import Note
from meshkit.base.model.exposure import SHARED_NAMESPACE, Exposure
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.observer_protocol import ON_CALL
from meshkit.clusters.backends.client_protocols import Permission
from meshkit.mesh.federation.context import Context

Limits = Mapping[str, frozenset[str]]
"""The user's namespaces in each datacenter in which the user has only the team's role."""


def select_visible(context: Context, exposures: Sequence[Exposure]) -> list[Exposure]:
    """Return the exposures that the user's role includes, and report the others. Raise ForbiddenError for none."""
    limits = _read_limits(context) if exposures else {}
    visible = [each for each in exposures if _is_visible(each, limits)]
    hidden = sorted({each.full_name for each in exposures if not _is_visible(each, limits)})
    if not hidden:
        return visible
    own = ", ".join(sorted({name for names in limits.values() for name in names}))
    if not visible:
        what = hidden[0] if len(hidden) == 1 else "the exposed Services"
        raise ForbiddenError(
            f"can't read {what}: your role includes only the Services of namespace {own}",
            hint=f"ask a cluster administrator for the role {ON_CALL} in meshkit's docs/guides/on-call.md",
        )
    context.observe(Note(f"your role shows the state of the Services in {own}, but not that of {len(hidden)} more"))
    return visible


def _read_limits(context: Context) -> Limits:
    """Ignore errors, because they occur again when a command reads the same cluster's proxies."""

    def read(dc: Datacenter) -> frozenset[str]:
        if context.kube[dc.name].can(Permission("get", "pods/portforward", namespace=SHARED_NAMESPACE)):
            return frozenset()
        return context.list_team_namespaces(dc.name)

    if not context.federation.observer:
        return {}
    found, _ = context.try_each(read)
    return {name: namespaces for name, namespaces in found.items() if namespaces}


def _is_visible(exposure: Exposure, limits: Limits) -> bool:
    """Return whether no shared proxy would omit the traffic, or the user may read any of an exposure's own proxies."""
    places = (*exposure.servers, *exposure.callers)
    if exposure.is_shared:
        return all(exposure.namespace in limits[each.datacenter] for each in places if each.datacenter in limits)
    return any(each.datacenter not in limits or each.namespace in limits[each.datacenter] for each in places)
