"""Refuse a promotion that can't work, before anything changes."""

from __future__ import annotations

import re
import shlex

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import secret_text
from meshkit.base.model.federation import Datacenter, Federation, Promotion
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.state.secrets import GOSSIP
from meshkit.mesh.federation.state.unfinished import find_begun
from meshkit.mesh.pki import certs

CONSUL_ROOT = re.compile(r"Consul CA|pri-\w+\.consul\.ca\.")
"""The names that versions of Consul give the root certificates that they create."""


def check_installation(federation: Federation) -> None:
    """Raise UsageError unless meshkit itself installs a chart whose datacenters can change their roles."""
    if reason := get_chart(federation).promotion_obstacle:
        raise _create_unsupported_error(federation, reason)
    if federation.gitops:
        raise _create_unsupported_error(federation, "GitOps installs Consul, and can't keep the order of the restarts")


def check_planned(context: Context) -> None:
    """Raise MeshkitError if the primary's mesh CA belongs to the user, or if a rotation is unfinished."""
    federation = context.federation
    if rotations := find_begun(context.state):
        hint = f"finish the rotation first: meshkit rotate {' '.join(rotations)}"
        raise MeshkitError("can't change the primary during a rotation of secrets", hint=hint)
    if not mesh_ca.is_managed(context.consul(federation.primary.name).mesh_ca_settings()):
        raise _create_unsupported_error(federation, "the mesh has your own CA")


def check_forced(context: Context, new: Datacenter) -> None:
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


def require_lost(context: Context, old: Datacenter, new: Datacenter) -> None:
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
