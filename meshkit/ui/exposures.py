"""Examine the exposures repeatedly, including those that were created after the page's start."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.trace.exposed.collect.survey import examine_exposures
from meshkit.diagnosis.trace.exposed.summary import ExposureSummary
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context


def read_exposures(context: Context) -> ExposureSummary:
    """Update the state from the clusters, and return the current issues of all exposures.

    The update also gives the page's other threads the new token and CA after a rotation.
    """
    if known := context.state.identity():
        with suppress(MeshkitError):  # keep the last known state
            shown = replace(known, federation=context.federation)
            shared_state.refresh(context.state, shown, lambda dc: context.kube[dc.name], find_contexts=dict)
    return examine_exposures(add_new_exposures(context))


def add_new_exposures(context: Context) -> Context:
    """Return a context with the exposures of the last update."""
    stored = current.federation if (current := context.state.identity()) else context.federation
    federation = context.federation.with_exposures_of(stored)
    return replace(context, federation=federation)
