"""Decide whether a command begins, continues or reverses a promotion."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Federation, Promotion
from meshkit.mesh.federation import primary_guards
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.promotion import refusals, roles
from meshkit.mesh.federation.rotation import mesh_ca


@dataclass(frozen=True)
class Course:
    """What a run must do to get from the federation ``before`` to the end of a promotion."""

    before: Federation
    promotion: Promotion

    @property
    def is_continued(self) -> bool:
        """Return whether an earlier run has begun to promote the same datacenter."""
        return self.before.promotion is not None and self.before.promotion.new == self.promotion.new

    @property
    def is_committed(self) -> bool:
        """Return whether the new primary's cluster already stores the federation's state."""
        return self.is_continued and self.before.primary.name == self.promotion.new

    @property
    def needs_preparation(self) -> bool:
        """Return whether the old primary must first share its key. One that takes its role back still has it."""
        is_reversal = self.before.promotion is not None and not self.is_continued
        return not (self.is_committed or self.promotion.is_forced or is_reversal)

    @property
    def leaving(self) -> tuple[str, ...]:
        """Return the lost datacenters that the federation still contains."""
        return tuple(dc.name for dc in self.before.datacenters if dc.name in self.promotion.lost)

    @property
    def after(self) -> Federation:
        """Return the desired state with the new primary, and without the lost datacenters."""
        replaced = [dc for dc in self.before.datacenters if dc.name == self.promotion.old and dc.name in self.leaving]
        return replace(
            self.before,
            datacenters=tuple(dc for dc in self.before.datacenters if dc.name not in self.leaving),
            promotion=self.promotion,
            former_primaries=(*self.before.former_primaries, *(Place(dc.name, dc.namespace) for dc in replaced)),
        ).with_primary(self.promotion.new)


def choose(context: Context, name: str, *, unreachable: bool, skip: Sequence[str]) -> Course:
    """Return the course that makes a datacenter the primary, or raise MeshkitError. Change nothing."""
    federation = context.federation
    begun = federation.promotion
    old = _find_old(federation, name, unreachable=unreachable)
    earlier = begun.lost if begun else ()
    _check_skipped(
        context, [each for each in skip if each not in earlier], Promotion(old, name), unreachable=unreachable
    )
    lost = tuple(dict.fromkeys((*earlier, *([old] if unreachable else []), *skip)))
    course = Course(federation, Promotion(old, name, lost, begun.root if begun and begun.new == name else ""))
    _check(context, course)
    if old in course.leaving and not course.is_committed and not _is_primary(context, name):
        lost_root = mesh_ca.get_active_root(context, name)["ID"]
        return replace(course, promotion=replace(course.promotion, root=lost_root))
    return course


def _check(context: Context, course: Course) -> None:
    """Raise MeshkitError if the clusters are in a state in which the course is unsafe or impossible."""
    promotion = course.promotion
    begun = course.before.promotion
    survivors = replace(context, federation=course.after)
    refusals.require_reachable(survivors, promotion, is_begun=begun is not None)
    primary_guards.require_same_primary(context, ignored=promotion.lost)
    if promotion.old in course.leaving:
        new = context.get_cluster(promotion.new)
        refusals.require_lost(context, context.get_cluster(promotion.old), new)
        refusals.check_forced(survivors, new)
    elif begun is None:
        refusals.check_planned(context)
    elif not course.is_continued and not _is_primary(context, promotion.new):
        raise UsageError(
            f"it is too late to cancel the promotion {begun}, because {promotion.new} has restarted as a secondary",
            hint=f"finish that promotion before you promote {promotion.new} again: {begun.command}",
        )


def _is_primary(context: Context, name: str) -> bool:
    return roles.is_installed_as_primary(context, context.get_cluster(name))


def _find_old(federation: Federation, name: str, *, unreachable: bool) -> str:
    """Return the datacenter that gives up its role."""
    begun = federation.promotion
    if begun is None:
        return federation.primary.name
    if name == begun.new:
        return begun.old
    if name == begun.old:
        return begun.new
    if not unreachable:
        raise UsageError(f"the promotion {begun} is unfinished", hint=f"finish it first: {begun.command}")
    return federation.primary.name


def _check_skipped(context: Context, skip: Sequence[str], promotion: Promotion, *, unreachable: bool) -> None:
    for name in skip:
        find_datacenter(context, name)
        if name == promotion.new:
            raise UsageError(f"--skip: {name} is the datacenter to promote", hint=f"remove --skip {name}")
        if name == promotion.old and not unreachable:
            hint = f"if its cluster is lost, run: meshkit promote {promotion.new} --unreachable"
            raise UsageError(f"--skip: {name} must hand over its role", hint=hint)
        if not unreachable and context.federation.promotion is None:
            hint = f"remove the datacenter first: meshkit leave {name} --skip {name}"
            raise UsageError("--skip needs --unreachable, or an unfinished promotion", hint=hint)
