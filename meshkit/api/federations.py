"""Create, update and render federations.

``read_desired_state`` merges the arguments, mesh.yaml and the stored state into one value. ``federate`` then
completes it from the clusters, and shows the clusters and all that the update deletes. The user must confirm
deletions, wider or removed access, and clusters that a tag or a guess has selected. Only then does the run lock the
federation and run its steps. A dry run calls only their plans, and ``render`` returns the objects instead.

The run also tests that Consul refuses requests without a token. It reports a hole at its end and doesn't stop for
one, because the run also limits who can reach the servers.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from meshkit.api import consul_upgrades, discovery, exposing, file_exposures, widenings
from meshkit.api.operation_results import Result
from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Note, ignore
from meshkit.base.kubernetes import create_namespace
from meshkit.base.model.changes import Change, Deletion, StepResult
from meshkit.base.model.exposure import SHARED_NAMESPACE, Exposure
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters import clients, deletion_plans
from meshkit.clusters.concurrent_calls import call_together
from meshkit.clusters.procedures import Step
from meshkit.clusters.wrappers import shared_reads
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.access_checks import CHECKS, Answer, TestedState
from meshkit.mesh.federation import (
    certificate_deadlines,
    federation_lock,
    gitops_rendering,
    mesh_observation,
    node_loss,
    runner,
    shared_state,
    slow_observations,
)
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import default_settings, desired_state
from meshkit.mesh.federation.desired.desired_state import DesiredState
from meshkit.mesh.federation.desired.settings_merge import switch_exports, switch_observer
from meshkit.mesh.federation.gitops_rendering import RenderedDatacenter
from meshkit.mesh.federation.install import mesh_releases, release_objects
from meshkit.mesh.federation.removal import leftovers, teardown
from meshkit.mesh.federation.runner import STEPS
from meshkit.mesh.federation.steps import trust_step, verify_step
from meshkit.mesh.federation.upgrade import upgrade_route
from meshkit.mesh.federation.upgrade.upgrade_plan import keep_release_series
from meshkit.probes.control import regions
from meshkit.report import formatting, plan_output
from meshkit.services.exports import export_installation, export_objects, export_removal
from meshkit.services.expose import (
    caller_admission,
    proxy_config,
    proxy_namespaces,
    proxy_objects,
)
from meshkit.services.observer import observer_installation, observer_objects
from meshkit.services.sites import junction_installation, junction_objects, site_verification


def read_desired_state(  # noqa: PLR0913 - the options of the command
    caller: Caller, clusters: Sequence[str], *, tags: Sequence[str], file: str, name: str, settings: Mapping[str, Any]
) -> DesiredState:
    """Return the desired state of the named clusters, of the clusters with these tags, or of a mesh.yaml."""
    if tags and (file or clusters):
        raise UsageError("--tag can't be combined with clusters or --file", "list all tags: meshkit discover")
    if tags:
        clusters = discovery.find_contexts(caller, tags, name, settings)
    return desired_state.read(caller, clusters, file, name, settings)


def switch_features(
    found: DesiredState, *, gitops: bool, dns: bool, service_exports: bool | None, observer: bool | None
) -> DesiredState:
    """Return the desired state with these features. None, and False for ``gitops`` and ``dns``, change nothing."""
    wanted = found.federation
    wanted = replace(wanted, gitops=gitops or wanted.gitops, dns=dns or wanted.dns)
    wanted = switch_observer(wanted, is_wanted=observer)
    return replace(found, federation=switch_exports(wanted, is_wanted=service_exports))


def federate(  # noqa: PLR0913 - the options of the command
    caller: Caller,
    found: DesiredState,
    *,
    canary: str,
    parallel: int,
    shared: bytes | None,
    is_ambiguous: bool,
    dry_run: bool,
) -> Result:
    """Show the clusters, ask for confirmation if ``is_ambiguous``, and run or plan all steps.

    ``shared`` is the passphrase for sharing the CA key.
    """
    wanted = found.federation
    identity = found.state.identity()
    known = identity.federation if identity else None
    _check_new_members(wanted, known)
    with caller.connect(wanted, found.state) as opened:
        with shared_reads.shared(opened.clock):
            context = keep_release_series(default_settings.resolve_defaults(opened)).with_order(canary, parallel)
            for dc in wanted.datacenters:
                if dc.context not in found.named:
                    caller.observe(Note("not named in this command; stays in the federation", dc.name))
            update = file_exposures.apply(caller, context, has_file=found.has_file)
            context = export_installation.prepare(update.context)
            observer_installation.check_clusters(context)
            (deletions, ends_exports), clusters = call_together(
                partial(_find_deletions, context), partial(_format_clusters, context)
            )
        wider = widenings.find_in_federation(known, context.federation)
        question = _choose_question(wanted, deletions, is_ambiguous=is_ambiguous, ends_exports=ends_exports)

        def ask() -> None:
            caller.say("\n".join([clusters, *update.moves]))
            if not dry_run:
                _confirm(caller, wanted, wider, update, question)

        deletion_plans.approve(context, deletions, ask)
        removed = file_exposures.create_steps(update.removals)
        if dry_run:
            planned = runner.run_dry(context, exposing.add_step(context, consul_upgrades.add_leak_step(context, STEPS)))
            risks = (*deletion_plans.create_steps(deletions), *widenings.create_steps(wider), *removed)
            return Result(context.federation, (*risks, *planned))
        result = _run_and_verify(context, known, shared, update.extended)
        return replace(result, steps=(*removed, *result.steps))


def _find_deletions(context: Context) -> tuple[list[Deletion], bool]:
    """Return what the update deletes, and whether it turns off ServiceExports."""
    ending, unwanted_observers, former_hubs, dropped = call_together(
        partial(export_removal.find_unwanted, context),
        partial(observer_installation.find_unwanted, context),
        partial(junction_installation.find_unwanted, context),
        partial(release_objects.list_dropped, context),
    )
    deletions = [*dropped, *export_removal.list_deletions(context, ending)]
    deletions += observer_installation.list_deletions(context, unwanted_observers)
    deletions += junction_installation.list_deletions(context, former_hubs)
    return deletions, bool(ending)


def _run_and_verify(
    context: Context, known: Federation | None, shared: bytes | None, changed: Sequence[Exposure]
) -> Result:
    if known:
        caller_admission.check_new_imports(context, known)
    tests = AnonymousTests()
    result = _run(context, known, shared, tests)
    answers = site_verification.verify(context, changed)
    proxy_namespaces.raise_skipped(context)
    tests.report(context)
    return replace(result, answers=answers)


def _choose_question(
    wanted: Federation, deletions: Sequence[Deletion], *, is_ambiguous: bool, ends_exports: bool
) -> str:
    """Return the question about the plan's largest risk, or an empty text if it has none."""
    if is_ambiguous:
        return f"join these {len(wanted.datacenters)} clusters in federation {wanted.name}?"
    if ends_exports:
        return f"turn off ServiceExports in federation {wanted.name}, and end all calls through them?"
    return f"update federation {wanted.name}, and delete these objects?" if deletions else ""


def _confirm(
    caller: Caller, wanted: Federation, wider: Sequence[Change], update: file_exposures.Update, question: str
) -> None:
    if wider:
        caller.say(widenings.describe(wider))
        caller.confirm(f"widen access to federation {wanted.name}?")
    if update.moves:
        caller.confirm("change where these requests go?")
    if update.removals:
        caller.say(file_exposures.describe(update.removals))
        caller.confirm(f"remove this access from federation {wanted.name}?")
    if question:
        caller.confirm(question)


def _check_new_members(wanted: Federation, known: Federation | None) -> None:
    """Raise errors of new clusters now. An existing cluster that is lost must not prevent renewals in the others."""
    if known is None:
        default_settings.refuse_outdated_chart(wanted)
    members = {dc.name for dc in known.datacenters} if known else set()
    clients.open_clusters(tuple(dc for dc in wanted.datacenters if dc.name not in members))


def _format_clusters(context: Context) -> str:
    """Return a table of the clusters with their regions and API servers."""

    def find_place(dc: Datacenter) -> tuple[str, str]:
        """Return a cluster's region and API server. Unknown values are empty."""
        server = ""
        with suppress(MeshkitError):
            server = context.kube[dc.name].server
            return regions.detect_region(context, dc), server
        return "", server

    return formatting.table(*plan_output.clusters_as_table(context.federation, context.each(find_place)))


def _run(context: Context, known: Federation | None, shared: bytes | None, tests: AnonymousTests) -> Result:
    if not teardown.has_primary(context, ()):
        # The lease is in the primary's cluster. These steps don't need it, because two runs can't conflict in them.
        with federation_lock.held(context, with_lease=False) as locked:
            runner.run(locked, [step for step in STEPS if step.is_independent])
    with (
        federation_lock.held(context, "federate") as held,
        leftovers.report_installation(context),
        node_loss.watch(held) as locked,
    ):
        run = runner.run_again if context.state.ca_certificate() else runner.run
        steps = consul_upgrades.add_leak_step(locked, tests.add_to(STEPS))
        try:
            results = run(locked, exposing.add_step(locked, steps, caller_admission.REQUIRED))
        except caller_admission.IsolationError as error:
            exposing.withdraw_callers(locked, known, error)
            raise
        if shared:
            shared_state.share_ca_key(locked, context.state.export_ca(shared))
            context.observe(Note("stored the encrypted CA key in this cluster", context.federation.primary.name))
    report_missing_sidecars = get_chart(context.federation).application_pods.report_missing_sidecars
    result: Result
    _, result = call_together(partial(report_missing_sidecars, context), partial(create_result, context, results))
    return result


def create_result(context: Context, steps: tuple[StepResult, ...]) -> Result:
    """Return the result of ``federate``'s steps, with the gateways' addresses and the next deadline."""
    gateways, deadline = call_together(
        partial(mesh_releases.get_gateway_addresses, context), partial(certificate_deadlines.find_deadline, context)
    )
    return Result(context.federation, steps, gateways or {}, deadline=deadline)


def render(
    caller: Caller, found: DesiredState, addresses: Mapping[str, str], *, make: bool
) -> tuple[RenderedDatacenter, ...]:
    """Render all datacenters. If ``make`` is set, create a missing CA and missing Secrets first."""
    with caller.connect(found.federation, found.state, all_of_them=True) as opened:
        unread = dict[str, MeshkitError]()

        def record_error(datacenter: str, error: MeshkitError) -> None:
            unread[datacenter] = error

        if found.state.identity() is None:
            default_settings.check_chart_for_rendering(opened)
        context = default_settings.resolve_defaults(opened, on_error=record_error)
        rendered = gitops_rendering.render_datacenters(context, addresses, unread)
        if make and any(one.secrets is None for one in rendered):
            with context.state.locked():
                trust_step.create_credentials(context)
            quiet = replace(context, observe=ignore)  # the first rendering has shown the warnings
            rendered = gitops_rendering.render_datacenters(quiet, addresses, unread)
        update = file_exposures.apply(caller, context, has_file=found.has_file)
        context = update.context
        if update.removals:
            caller.say(file_exposures.describe(update.removals))
        proxy_namespaces.raise_all([*context.skipped.values()])
    return tuple(_add_proxies(context.federation, one) for one in rendered)


def _add_proxies(federation: Federation, one: RenderedDatacenter) -> RenderedDatacenter:
    places = proxy_config.find_places(federation.all_exposures, one.datacenter.name)
    objects = (each for place in places for each in proxy_objects.create_objects(federation, one.datacenter, place))
    shared = []
    if federation.service_exports:
        shared = [create_namespace(SHARED_NAMESPACE), *export_objects.create_all(federation, one.datacenter)]
    if federation.observer:
        shared += observer_objects.create_all(federation, one.datacenter)
    if any(dc.name == one.datacenter.name for dc in federation.hubs):
        shared += junction_objects.create_all(federation, one.datacenter)
    return replace(one, objects=(*one.objects, *shared, *objects))


class AnonymousTests:
    """The tests of one run."""

    def __init__(self) -> None:
        self._answers: tuple[Answer, ...] = ()

    def add_to(self, steps: Sequence[Step[Context]]) -> list[Step[Context]]:
        """Return the steps with a ``verify`` that runs the tests while it waits for its own requests."""
        act = partial(verify_step.act, meanwhile=self._send)
        return [replace(step, act=act) if step.name == verify_step.TASK else step for step in steps]

    def report(self, context: Context) -> None:
        """Warn of the tests without a clear answer, and raise MeshkitError if a server has accepted a request."""
        for name, error in {each.datacenter: each.error for each in self._answers if each.error}.items():
            hint = error.hint or "repeat the tests: meshkit check"
            context.observe(Note(f"warning: can't test that Consul requires a token: {error.text}; {hint}", name))
        if not any(each.is_accepted for each in self._answers):
            return
        errors = self._create_errors(context)
        failure = errors[0] if len(errors) == 1 else CombinedError("Consul accepts requests without a token", errors)
        failure.add_note("federate has made all its changes, and requests pass between all datacenters")
        raise failure

    def _send(self, context: Context) -> None:
        self._answers = slow_observations.read_anonymous_answers(context)

    def _create_errors(self, context: Context) -> tuple[MeshkitError, ...]:
        state = mesh_observation.observe(context)
        state = replace(
            state, datacenters=tuple(upgrade_route.add_hint(context.federation, dc) for dc in state.datacenters)
        )
        accepted = tuple(each for each in self._answers if each.is_accepted)
        results = health_check.run(TestedState(**vars(state), answers=accepted), CHECKS)
        return tuple(MeshkitError(each.detail, each.hint, code=each.code) for each in results if each.verdict == "fail")
