"""Make another datacenter the primary, after a confirmation."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from meshkit.api import backups, exposing, removals, rotations
from meshkit.api.operation_results import Result
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.federation import Federation
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import federation_lock, node_loss, runner, state_directory
from meshkit.mesh.federation.backup_archive import read_backup
from meshkit.mesh.federation.backup_creation import BACKUP, BACKUP_WITHOUT_PRUNING
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.promotion import promotion_course, promotion_steps, replicated_data
from meshkit.mesh.federation.promotion.promotion_course import Course
from meshkit.mesh.federation.removal import datacenter_removal
from meshkit.mesh.federation.rotation import rotation_plans
from meshkit.mesh.federation.rotation.secret_replacement import CHECK
from meshkit.mesh.federation.state_directory import State
from meshkit.report import plan_output
from meshkit.services.expose import desired_exposures, proxy_namespaces

COMMAND = "promote"
UNSUPPORTED = (
    "HashiCorp doesn't support a change of the primary, and meshkit's procedure has run only with Consul 1.14.11. "
    "meshkit verifies each step, and stops if your version behaves differently"
)


@dataclass(frozen=True)
class Request:
    """The datacenter to promote, and the options of the command."""

    datacenter: str
    unreachable: bool = False
    skip: Sequence[str] = ()
    backup: str = ""


def promote(caller: Caller, choice: FederationChoice, request: Request, *, dry_run: bool) -> Result:
    """Run or plan a promotion, or update this machine's state if another machine has run it."""
    name = request.datacenter
    federation, state = _find(caller, choice, request, dry_run=dry_run)
    promotion_course.check_installation(federation)
    state.require_complete()
    followed = _follow(caller, state, name, dry_run=dry_run)
    if request.unreachable and not state.is_confirmed:
        for successor in (dc for dc in federation.datacenters if dc.name == name):
            promotion_course.trust_successor(state, successor)
    identity = state.identity()
    with caller.connect(identity.federation if identity else federation, state) as context:
        _check_name(context, name)
        if context.federation.primary.name == name and not context.federation.promotion:
            return Result(context.federation, followed, datacenters=(name,))
        course = promotion_course.choose(context, name, unreachable=request.unreachable, skip=request.skip)
        return _promote(caller, context, course, dry_run=dry_run)


def _find(caller: Caller, choice: FederationChoice, request: Request, *, dry_run: bool) -> tuple[Federation, State]:
    if not request.backup:
        return choice.find(caller)
    if not request.unreachable:
        raise UsageError("--backup needs --unreachable", hint="remove --backup, because the primary has the secrets")
    backup = read_backup(Path(request.backup), caller.passphrase, caller.ask_passphrase)
    return backups.load_federation(caller, backup, dry_run=dry_run)


def _follow(caller: Caller, state: State, name: str, *, dry_run: bool) -> tuple[StepResult, ...]:
    """Take the state from a datacenter that is already the primary, and return that change."""
    known = state.identity()
    promoted = promotion_course.find_promoted(state, name)
    if known is None or promoted is None:
        return ()
    if not (known.federation.promotion and known.federation.promotion.new == name):
        federation_lookup.show_changes(
            caller, f"according to its cluster, {name} is already the primary:", known, promoted.federation
        )
        if not dry_run:
            caller.confirm(f"replace this machine's settings and secrets with those in {name}?")
    promotion_course.follow(state, promoted)
    if not dry_run:
        with state.locked():
            pass  # the lock saves the newer files
    return (StepResult("state", 0.0, (Change("update", f"the state in {state.path}", why=f"from {name}"),)),)


def _check_name(context: Context, name: str) -> None:
    if any(each.datacenter == name for each in context.federation.former_primaries):
        raise UsageError(
            f"{name} left the federation when it was replaced as the primary",
            hint=f"add it again with meshkit federate, after you have deleted its old data: meshkit leave {name}",
        )
    find_datacenter(context, name)


def _promote(caller: Caller, context: Context, course: Course, *, dry_run: bool) -> Result:
    promotion = course.promotion
    after = replace(context, federation=course.after)
    after = desired_exposures.with_exposures(after, removals.list_kept_exposures(context, course.leaving))
    first_steps = _create_first_steps(course, after.federation)
    takeover = promotion_steps.create_takeover(
        after.federation, caller.confirm, rotations.list_renewals(after.federation)
    )
    lost = StepResult("data", 0.0, _list_losses(after, course))
    planned = (lost, *runner.run_dry(after, [*first_steps, *takeover]), _plan_rest(course))
    if course.leaving:
        removals.note_lost_exposures(context, course.leaving)
    caller.observe(Note(UNSUPPORTED))
    if dry_run:
        return Result(after.federation, planned, datacenters=(promotion.new,))
    caller.say(plan_output.as_text(after.federation, [(step.name, step.changes) for step in planned]))
    caller.confirm(_create_question(course))
    with _report_unfinished(context):
        results = _run(after, course, first_steps, takeover)
    proxy_namespaces.raise_skipped(context)
    return Result(replace(after.federation, promotion=None), (lost, *results), datacenters=(promotion.new,))


def _run(
    after: Context, course: Course, first_steps: Sequence[Step[Context]], takeover: Sequence[Step[Context]]
) -> tuple[StepResult, ...]:
    """Run the steps. The old primary's lease keeps other runs out until its cluster names the successor."""
    promotion = course.promotion
    holder = course.before.primary.name if course.before.primary.name not in promotion.lost else promotion.new
    before = replace(after, federation=after.federation.with_primary(holder))
    with federation_lock.held(before, COMMAND, during_promotion=True) as locked, node_loss.watch(locked) as watched:
        results = runner.run(watched, first_steps)
    with federation_lock.held(after, COMMAND, during_promotion=True) as locked, node_loss.watch(locked) as watched:
        return (*results, *runner.run(watched, takeover), *_update_rest(watched, promotion.lost))


def _create_first_steps(course: Course, after: Federation) -> list[Step[Context]]:
    """Return the steps up to the handover."""
    first = []
    if course.before.promotion is None:
        first = [BACKUP_WITHOUT_PRUNING] if course.promotion.is_forced else [CHECK, BACKUP]
    if course.needs_preparation:
        first += promotion_steps.create_preparation(course.promotion)
    return [*first, promotion_steps.create_handover(after, is_committed=course.is_committed)]


def _list_losses(after: Context, course: Course) -> tuple[Change, ...]:
    """Return the losses, unless servers may be restarting after an interrupted run that has listed them."""
    is_newly_forced = course.promotion.old in course.leaving
    return (
        replicated_data.list_losses(after, course.promotion) if is_newly_forced or not course.before.promotion else ()
    )


def _plan_rest(course: Course) -> StepResult:
    changes = [Change("update", "keepers, mesh probes and proxies", why="where they differ from the desired state")]
    if course.promotion.lost:
        changes += [Change("delete", f"datacenter {name} from the federation") for name in course.promotion.lost]
        why = "servers, mesh gateways and probes restart one by one, which ends the open connections of sidecars"
        changes.append(Change("replace", "the gossip key and meshkit's ACL tokens", why=why))
        changes.append(Change("keep", "the lost datacenters' certificates", why="run meshkit rotate afterwards"))
    return StepResult("afterwards", 0.0, tuple(changes))


def _update_rest(context: Context, lost: Sequence[str]) -> tuple[StepResult, ...]:
    """Run the steps of ``federate``, or those of ``leave`` for lost datacenters. Then allow other changes again."""
    remaining = [step for step in runner.STEPS if step.name != "preflight"]
    if lost:
        removal = datacenter_removal.RemovalPlan(tuple(lost), ())
        datacenter_removal.remove_from_federation(context, removal, skip=lost, replace_secrets=_replace_secrets)
        remaining = []
    return runner.run(context, [*exposing.add_step(context, remaining), promotion_steps.FINISH])


def _replace_secrets(context: Context) -> None:
    """Replace the gossip key and the tokens. The CAs stay due, so that the recovery from the outage ends sooner."""
    runner.run(
        context, rotation_plans.choose_steps(context, (state_directory.GOSSIP_ROTATION, state_directory.TOKEN_ROTATION))
    )
    rotations.report_due(context, "a promotion keeps the CAs")


def _create_question(course: Course) -> str:
    promotion = course.promotion
    action = f"continue to make {promotion.new}" if course.is_continued else f"make {promotion.new}"
    removal = f", and remove {', '.join(course.leaving)}" if course.leaving else ""
    return f"{action} the primary of federation {course.before.name}{removal}?"


@contextmanager
def _report_unfinished(context: Context) -> Iterator[None]:
    try:
        yield
    except (MeshkitError, KeyboardInterrupt) as error:
        identity = context.state.identity()
        if identity and (promotion := identity.federation.promotion):
            error.add_note("left in the clusters: an unfinished promotion, during which other changes are refused")
            error.add_note(
                f"to continue the promotion, run: {promotion.command} --federation {context.federation.name}"
            )
        raise
