"""Move meshkit's own state to the new primary's cluster.

One write to the new primary's Secret decides the promotion. The old primary's copy then names its successor, which is
the only claim that other machines follow by themselves.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from meshkit.base.errors import ConflictError, MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import TOKENS
from meshkit.mesh.federation import manifests, shared_state
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state.state_directory import (
    AUTHORITY,
    SECRETS,
    FederationIdentity,
    create_conflict_error,
)


def commit(context: Context) -> None:
    """Store the desired state and the secrets in its primary's cluster, with a new management token."""
    state = context.state
    primary = context.federation.primary
    context.acquire_lease()
    known = _get_identity(context)
    found = _read_copy(context, primary)
    others = shared_state.find_generation(
        replace(known, federation=context.federation), lambda dc: context.kube[dc.name]
    )
    generation = max(known.generation, found.identity.generation, others) + 1
    secrets = read_secrets(context).prepare_promotion()
    files = state.shared_files(FederationIdentity(known.id, context.federation, generation), primary=True)
    _replace_copy(context, primary, found, files | {SECRETS: secrets.dump()})
    state.save_secrets(secrets)
    state.save_identity(context.federation, generation)


def spread(context: Context) -> None:
    """Give the new primary's cluster its Secrets, and make all other clusters name it, the old primary's first."""
    promotion = context.federation.promotion
    old = [dc for dc in context.federation.secondaries if promotion and dc.name == promotion.old]
    for dc in old:
        _copy_ca_key(context, dc)
        _resign(context, dc)
    shared_state.publish_everywhere(context)
    secrets = read_secrets(context).promote()
    for dc in (context.federation.primary, *old):
        for manifest in manifests.create_shared_secrets(dc, secrets, get_chart(context.federation).tokens):
            context.kube[dc.name].apply(manifest)


def delete_unused(context: Context) -> None:
    """Delete the objects that belong to a datacenter's former role."""

    def delete(dc: Datacenter) -> None:
        unused = [("Secret", TOKENS["replication"])]
        if not dc.primary:
            unused = [("Secret", TOKENS["bootstrap"]), ("Secret", manifests.CA_KEY_SECRET), ("Lease", manifests.LEASE)]
        for ref in (Ref(kind, name, dc.namespace) for kind, name in unused):
            if context.kube[dc.name].get(ref):
                context.kube[dc.name].delete(ref)

    context.each(delete)


def _resign(context: Context, old: Datacenter) -> None:
    """Replace the old primary's copy with that of a secondary, which has no secrets."""
    files = context.state.shared_files(_get_identity(context), primary=False)
    found = _read_copy(context, old)
    if found.files != files:
        _replace_copy(context, old, found, files)
    context.kube[old.name].apply(next(shared_state.create_manifests(context, old)))


def _copy_ca_key(context: Context, old: Datacenter) -> None:
    if content := shared_state.read_ca_key(old, lambda dc: context.kube[dc.name]):
        shared_state.share_ca_key(context, content)


def _replace_copy(context: Context, dc: Datacenter, found: shared_state.Copy, files: Mapping[str, bytes]) -> None:
    """Write a copy with exactly these files. An apply would keep the files that an earlier patch has written."""
    data = manifests.create_state_secret(manifests.STATE_SECRET, dc, files)["data"]
    change = {"metadata": {"resourceVersion": found.version}, "data": {AUTHORITY: None, SECRETS: None, **data}}
    try:
        context.kube[dc.name].patch(Ref("Secret", manifests.STATE_SECRET, dc.namespace), change)
    except ConflictError as error:
        raise create_conflict_error() from error


def _read_copy(context: Context, dc: Datacenter) -> shared_state.Copy:
    found = shared_state.read(context.kube[dc.name], dc.namespace)
    if found is None or found.identity.id != _get_identity(context).id:
        raise MeshkitError(
            f"the cluster has no Secret {manifests.STATE_SECRET} of federation {context.federation.name}",
            hint=f"check that {dc.context} is the right context, or restore the Secret: meshkit federate",
            scope=dc.name,
        )
    return found


def _get_identity(context: Context) -> FederationIdentity:
    identity = context.state.identity()
    if identity is None:
        raise create_conflict_error()
    return identity
