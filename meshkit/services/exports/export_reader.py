"""Read the exported Services and their problems from what the controllers have stored."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.exposure import SHARED_NAMESPACE, SharedExposure
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.services.exports.pod import export_documents, export_entries
from meshkit.services.exports.pod.export_documents import PEERS, State


@dataclass(frozen=True)
class Reading:
    """The states of the controllers by datacenter, and why the others can't be read."""

    states: Mapping[str, State] = field(default_factory=dict)
    errors: Mapping[str, MeshkitError] = field(default_factory=dict)

    def list_exports(self, zone: str) -> tuple[SharedExposure, ...]:
        """Return the exported Services. A cluster's own entries count, and else another cluster's copy."""
        entries = {name: listed for state in self.states.values() for name, listed in state.entries.items()}
        entries |= {name: state.entries.get(name, ()) for name, state in self.states.items()}
        imported = {(name, each) for name, state in self.states.items() for each in state.imported}

        def narrow(exposure: SharedExposure) -> SharedExposure:
            callers = tuple(each for each in exposure.callers if (each.datacenter, exposure.full_name) in imported)
            return replace(exposure, callers=callers)

        return tuple(narrow(each.exposure) for each in export_entries.merge(entries, sorted(entries), zone))

    def add_to(self, context: Context) -> Context:
        """Return a context whose federation has the exported Services."""
        if not self.states:
            return context
        exports = self.list_exports(context.federation.zone)
        return replace(context, federation=replace(context.federation, exports=exports))


def read(context: Context, datacenters: Iterable[Datacenter] | None = None) -> Reading:
    """Read the controllers of these datacenters (default: all), if ServiceExports are on."""
    if not context.federation.service_exports:
        return Reading()
    calls = {dc.name: partial(read_state, context, dc) for dc in datacenters or context.clusters}
    return Reading(*call_all(calls, shared_state.TIMEOUT_S))


def add_exports(context: Context, *, with_problems: bool = False) -> Context:
    """Return a context whose federation has the exported Services. Report the clusters that can't be read."""
    reading = read(context)
    if with_problems and not reading.states:  # a list would lack all exports
        denials.raise_first(reading.errors.values())
    for name, error in reading.errors.items():
        context.observe(Note(f"can't read the imports of ServiceExports: {error.text}", name))
    if with_problems:
        for name, state in reading.states.items():
            for each in state.problems:
                context.observe(Note(f"export {each.export}: {each.text}", name))
    return reading.add_to(context)


def read_state(context: Context, dc: Datacenter) -> State:
    """Return what a cluster's controller has stored, or raise MeshkitError."""
    state = export_documents.parse_state(context.kube[dc.name].get(Ref("ConfigMap", PEERS, SHARED_NAMESPACE)))
    if state is None:
        text = f"ConfigMap {PEERS} in namespace {SHARED_NAMESPACE} is missing or damaged"
        raise MeshkitError(text, "restore the controller, which writes it: meshkit federate", scope=dc.name)
    return state
