"""Decide whether a command begins, continues or reverses a promotion, and refuse one that can't work.

Nothing changes before that decision. A planned promotion needs the old primary. A forced one needs the old primary to
be really lost, and this machine to have the current secrets.

This machine may have missed a promotion, or the primary's copy of the state may be lost. meshkit never takes the
state from a secondary by itself, because its administrator could have written the copy. But a user who promotes a
datacenter trusts its cluster anyway.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import secret_text
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter, Federation, Promotion
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import federation_lock, shared_state
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.promotion import server_roles
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.state_directory import State, find_begun
from meshkit.mesh.federation.state_files import GOSSIP, FederationIdentity
from meshkit.mesh.pki import certs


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
    require_reachable(survivors, promotion, is_begun=begun is not None)
    federation_lock.require_same_primary(context, ignored=promotion.lost)
    if promotion.old in course.leaving:
        new = context.get_cluster(promotion.new)
        _require_lost(context, context.get_cluster(promotion.old), new)
        _check_forced(survivors, new)
    elif begun is None:
        _check_planned(context)
    elif not course.is_continued and not _is_primary(context, promotion.new):
        raise UsageError(
            f"it is too late to cancel the promotion {begun}, because {promotion.new} has restarted as a secondary",
            hint=f"finish that promotion before you promote {promotion.new} again: {begun.command}",
        )


def _is_primary(context: Context, name: str) -> bool:
    return server_roles.is_installed_as_primary(context, context.get_cluster(name))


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


CONSUL_ROOT = re.compile(r"Consul CA|pri-\w+\.consul\.ca\.")
"""The names that versions of Consul give the root certificates that they create."""


def check_installation(federation: Federation) -> None:
    """Raise UsageError unless meshkit itself installs a chart whose datacenters can change their roles."""
    if reason := get_chart(federation).promotion_obstacle:
        raise _create_unsupported_error(federation, reason)
    if federation.gitops:
        raise _create_unsupported_error(federation, "GitOps installs Consul, and can't keep the order of the restarts")


def _check_planned(context: Context) -> None:
    """Raise MeshkitError if the primary's mesh CA belongs to the user, or if a rotation is unfinished."""
    federation = context.federation
    if rotations := find_begun(context.state):
        hint = f"finish the rotation first: meshkit rotate {' '.join(rotations)}"
        raise MeshkitError("can't change the primary during a rotation of secrets", hint=hint)
    if not mesh_ca.is_managed(context.consul(federation.primary.name).mesh_ca_settings()):
        raise _create_unsupported_error(federation, "the mesh has your own CA")


def _check_forced(context: Context, new: Datacenter) -> None:
    """Raise MeshkitError if this machine's secrets are outdated, or if the mesh's CA belongs to the user."""
    secrets = context.state.secrets()
    if secrets is None:
        raise MeshkitError(
            "this machine lacks the federation's secrets, and of the clusters only the primary's has them",
            hint="run the command on a machine that has changed the federation, or add a backup: --backup FILE",
            code="state_unavailable",
        )
    keys = [
        each.reveal() for each in (secrets.gossip, secrets.upcoming.get(GOSSIP), secrets.retired.get(GOSSIP)) if each
    ]
    used = secret_text(context.kube[new.name].get(Ref("Secret", consul_names.GOSSIP, new.namespace)), "key")
    consul = context.consul(new.name)
    if used not in keys or consul.token(secrets.tokens["bootstrap"].reveal()) is None:
        raise MeshkitError(
            "the federation has newer secrets than this machine",
            hint="use the machine that last changed the federation, or add a newer backup: --backup FILE",
            scope=new.name,
        )
    root = certs.inspect(mesh_ca.get_active_root(context, new.name)["RootCert"])
    if consul.mesh_ca_settings()["Provider"] != "consul" or not CONSUL_ROOT.search(root.subject):
        raise _create_unsupported_error(context.federation, "the mesh has your own CA")


def _require_lost(context: Context, old: Datacenter, new: Datacenter) -> None:
    """Raise UsageError if the primary responds to this machine or to the next primary."""
    hint = f"promote without losses: meshkit promote {new.name}"
    if not clients.is_cluster_lost(old.context):
        raise UsageError(
            f"--unreachable: the cluster of the primary {old.name} still responds",
            hint=f"if only its API server has survived, remove the context {shlex.quote(old.context)} from your "
            f"kubeconfig. Otherwise, {hint}",
        )
    try:
        context.consul(new.name).services(old.name)
    except UnreachableError:
        return
    raise UsageError(
        f"--unreachable: the primary {old.name} still responds to the Consul servers of {new.name}",
        hint=f"restore this machine's connection to {old.name}, then {hint}",
    )


def require_reachable(context: Context, promotion: Promotion, *, is_begun: bool) -> None:
    """Raise the error of an unreachable cluster, with the way to continue without it."""

    def suggest_removal(name: str) -> str:
        if name == promotion.old:
            return f"replace it anyway: meshkit promote {promotion.new} --unreachable"
        if promotion.is_forced or is_begun:
            return f"remove its datacenter too: add --skip {name}"
        return f"remove its datacenter first: meshkit leave {name} --skip {name}"

    def connect(dc: Datacenter) -> None:
        try:
            context.kube[dc.name].version()
        except (UnreachableError, UsageError) as error:
            if dc.name == promotion.new:
                raise
            error.hint = f"check your VPN and kubeconfig. If the cluster is lost, {suggest_removal(dc.name)}"
            raise

    context.each(connect)
    context.helm(promotion.new)  # raises an error if helm is missing


def _create_unsupported_error(federation: Federation, reason: str) -> UsageError:
    return UsageError(
        f"can't change the primary, because {reason}",
        hint="save a backup, and re-create the primary in another cluster when its own is gone: "
        f"meshkit recover {federation.primary.name} --context NEW --backup FILE",
    )


def find_promoted(state: State, name: str) -> FederationIdentity | None:
    """Return a datacenter's desired state if it has become the primary, and this machine has missed that."""
    known = state.identity()
    if known is None:
        return None
    federation = known.federation
    former = [each.datacenter for each in federation.former_primaries]
    if name in (federation.primary.name, *former) or (federation.promotion and name == federation.promotion.old):
        return None
    datacenter = next((dc for dc in federation.datacenters if dc.name == name and dc.context), None)
    if datacenter is None:  # it may have joined since this machine's last change
        context = federation_lookup.find_contexts(known).get(name, "")
        datacenter = Datacenter(name, context, namespace=federation.primary.namespace)
    found = _read_identity(known, datacenter)
    return found if found and found.federation.primary.name == name else None


def follow(state: State, promoted: FederationIdentity) -> None:
    """Use the result of ``find_promoted``, with the secrets in its primary's cluster."""
    state.use_trusted(promoted)
    shared_state.refresh(
        state, promoted, federation_lookup.open_cluster, partial(federation_lookup.find_contexts, promoted)
    )


def trust_successor(state: State, successor: Datacenter) -> None:
    """Use this machine's desired state or that of the lost primary's successor, whichever is newer."""
    saved = State(state.path.name).identity()
    known = state.identity()
    found = _read_identity(known, successor) if known else None
    if newest := max(filter(None, (saved, found)), key=lambda each: each.generation, default=None):
        state.use_trusted(newest)


def _read_identity(known: FederationIdentity, datacenter: Datacenter) -> FederationIdentity | None:
    """Return a cluster's desired state with this machine's contexts. Later checks report an unreachable cluster."""
    copy = None
    with suppress(UnreachableError, UsageError):
        if datacenter.context:
            copy = shared_state.read(federation_lookup.open_cluster(datacenter), datacenter.namespace)
    if copy is None or copy.identity.id != known.id:
        return None
    return copy.identity.with_contexts(known.federation.contexts | {datacenter.name: datacenter.context})
