"""Run probes in a federation, with the certificates of services and with temporary intentions."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.consul.intention_owners import Owner
from meshkit.mesh.federation.config_entries import temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_request import Pair
from meshkit.mesh.federation.probe_targets.targets import MeshPlan
from meshkit.probes.control.run_reports import create_report
from meshkit.probes.control.runs import OnWindows, RunLength, collect_windows, get_expectations, report_interruption
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport

NO_INTENTIONS = "can't create temporary intentions for the probes, so the mesh may deny their requests"


def run_probes(
    context: Context, plan: MeshPlan, length: RunLength, *, on_windows: OnWindows = lambda _: None
) -> ProbeReport:
    """Run probes and return the report. ``on_windows`` receives new results from one thread at a time."""
    began = time.time()
    notes = list(plan.notes)

    def report(windows: Sequence[Summary], missing: Mapping[str, str]) -> ProbeReport:
        name = context.federation.name
        expected = get_expectations(plan)
        return create_report(name, windows, expected, began=began, missing=missing, floors=plan.floors, notes=notes)

    with report_interruption(report), _allow_probes(context, plan, length, notes):
        windows, missing = collect_windows(
            context, plan, length, on_windows=on_windows, get_identity=partial(get_identity, context)
        )
    return report(windows, missing)


@contextmanager
def _allow_probes(context: Context, plan: MeshPlan, length: RunLength, notes: list[str]) -> Iterator[None]:
    """Allow requests between probes during the run, except where the user's intentions apply.

    If that fails, for example because the primary is unreachable, add a note and run the probes anyway.
    """
    if not plan.pairs:
        yield
        return
    owner = None
    try:
        pairs = _find_undecided_pairs(context, plan)
        owner = temporary_intentions.create_run_owner(context, max(map(length.get_timeout_s, plan.probes.values())))
        temporary_intentions.allow(context, pairs, owner)
    except MeshkitError as error:
        notes.append(f"{NO_INTENTIONS}: {error.message}")
    try:
        yield
    except BaseException:
        for note in remove_intentions(context, plan.pairs, owner):
            context.observe(Note(note))
        raise
    notes += remove_intentions(context, plan.pairs, owner)


def _find_undecided_pairs(context: Context, plan: MeshPlan) -> Sequence[Pair]:
    """Return the pairs of datacenters for whose probes the user has no intentions."""
    primary = context.federation.primary.name
    if primary in plan.unreachable:
        raise UnreachableError(plan.unreachable[primary])
    return temporary_intentions.find_undecided(
        temporary_intentions.read_user_entries(context.consul(primary)), plan.pairs
    )


def remove_intentions(context: Context, pairs: Sequence[Pair], owner: Owner | None) -> list[str]:
    """Delete the run's intentions. If that fails, return a note, so that the results are not lost."""
    if owner is None:
        return []
    try:
        temporary_intentions.remove(context, owner.name)
    except MeshkitError as error:
        source, destination = pairs[0]
        command = f"meshkit intentions delete {probe_service(source.name)} {probe_service(destination.name)}"
        later = f"The first probe run or meshkit federate after {owner.until:%F %H:%M} UTC deletes these intentions"
        reason = f"can't delete the intentions of this run: {error.message}"
        return [f"{reason}. {later}. To delete an intention now, run: {command}"]
    return []


def get_identity(context: Context, source: str, service: str) -> dict[str, str]:
    """Return a new certificate and key for a service, and the mesh's root certificates.

    The certificate and the key are not stored.
    """
    consul = context.consul(source)
    leaf = consul.leaf(service)
    roots = consul.ca_roots()
    return {
        "cert": leaf["CertPEM"],
        "key": leaf["PrivateKeyPEM"],
        "roots": "".join(root["RootCert"] for root in roots["Roots"]),
    }
