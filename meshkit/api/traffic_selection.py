"""Find the Services whose traffic a user asks for."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import Exposure, Place, split_all
from meshkit.base.model.federation import Federation
from meshkit.base.model.shared_exposure import SHARED_NAMESPACE
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import reader
from meshkit.services.expose import exposures
from meshkit.services.observer import teams


class Selection(NamedTuple):
    """A context that has the chosen Services, their split exposures, and why exports may be missing from them."""

    context: Context
    chosen: Sequence[Exposure]
    errors: Mapping[Place, MeshkitError]


def select(context: Context, service: str) -> Selection:
    """Return one Service or member, or all without a name. Read the exports only if no exposure has the name."""
    if service and (found := _search(context.federation, service)):
        return Selection(context, split_all(teams.select_visible(context, found)), {})
    exports = reader.read(context)
    context = exports.add_to(context)
    if not context.federation.services:
        denials.raise_first(exports.errors.values())
    found = _search(context.federation, service) if service else context.federation.services
    if service and not found:
        context.raise_errors(exports.errors, total=len(context.clusters))  # an unread cluster may export it
        # Without the setting, the error suggests a similar name instead of assuming unread exports.
        found = [exposures.find(replace(context.federation, service_exports=None), service)]
    errors = {Place(name, SHARED_NAMESPACE): error for name, error in exports.errors.items()}
    return Selection(context, split_all(teams.select_visible(context, found)), errors)


def _search(federation: Federation, service: str) -> Sequence[Exposure]:
    parts = split_all(federation.services)
    if members := [each for each in parts if each.member and service in (each.traffic_name, each.dns_name)]:
        return members
    found = exposures.search(federation, service)
    return [found] if found else []
