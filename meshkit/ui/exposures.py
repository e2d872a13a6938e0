"""Examine the exposures repeatedly, including those that were created after the page's start."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.trace.exposed.collect.survey import examine_exposures
from meshkit.diagnosis.trace.exposed.summary import ExposureSummary
from meshkit.mesh.federation import state_refresh
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import readable_state


def read_exposures(context: Context) -> ExposureSummary:
    """Update the state from the clusters, and return the current issues of all exposures.

    The update also gives the page's other threads the new token and CA after a rotation.
    """
    if known := context.state.identity():
        try:
            shown = replace(known, federation=context.federation)
            state_refresh.refresh(context.state, shown, lambda dc: context.kube[dc.name], find_contexts=dict)
            readable_state.complete(context.state, shown, lambda dc: context.kube[dc.name])
        except MeshkitError as error:  # keep the last known state, unless it would stay outdated
            denials.raise_first([error])
    return examine_exposures(add_new_exposures(context))


def add_new_exposures(context: Context) -> Context:
    """Return a context with the exposures of the last update."""
    stored = current.federation if (current := context.state.identity()) else context.federation
    federation = context.federation.with_exposures_of(stored)
    return replace(context, federation=federation)
