"""Define the steps of a promotion, and move meshkit's own state to the new primary's cluster.

The steps before the handover need the old primary. In the handover, one write to the new primary's Secret decides the
promotion. The old primary's copy then names its successor, which is the only claim that other machines follow by
themselves. The steps after it restart the servers in their new roles, and replace what the old primary knew.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ConflictError, MeshkitError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation, Promotion
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.procedures import Step
from meshkit.mesh.consul.consul_names import TOKENS
from meshkit.mesh.federation import mesh_manifests, shared_state
from meshkit.mesh.federation.caller import Confirm
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.promotion import replicated_data, root_handover, server_roles
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.rotation.secret_replacement import save_secrets
from meshkit.mesh.federation.rotation.token_rotation import delete_tokens, find_holders
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_directory import create_conflict_error
from meshkit.mesh.federation.state_files import AUTHORITY, SECRETS, FederationIdentity, FederationSecrets


def create_preparation(promotion: Promotion) -> tuple[Step[Context], ...]:
    """Return the steps that give the next primary the mesh's root CA and all replicated data."""
    return (
        _create_step(
            "begin",
            "other changes are refused until the promotion has finished",
            [Change("update", "the desired state, which then refuses other changes")],
            shared_state.publish_everywhere,
            expected_s=2,
        ),
        _create_step(
            "key",
            f"{promotion.new} has the key of the mesh's root CA",
            [Change("replace", "root CA of sidecars and proxies", why=f"so that {promotion.new} can get its key")],
            partial(root_handover.share_key, promotion),
            expected_s=40,
        ),
        _create_step(
            "replicate",
            f"{promotion.new} has all tokens and config entries",
            [Change("await", "the replication of tokens, policies, roles and config entries", promotion.new)],
            partial(_wait_for_replica, promotion),
            expected_s=3,
        ),
    )


def create_handover(after: Federation, *, is_committed: bool) -> Step[Context]:
    """Return the step that stores a desired state with the new primary, or completes that in all clusters."""

    def act(context: Context) -> None:
        context = replace(context, federation=after)
        if not is_committed:
            _commit(context)
        _spread(context)

    name = after.primary.name
    change = Change("update", "meshkit's state, which moves into this cluster with its secrets", name)
    return _create_step("handover", f"{name} stores the federation's state", [change], act, expected_s=3)


def create_takeover(after: Federation, confirm: Confirm, renewals: Sequence[Step[Context]]) -> list[Step[Context]]:
    """Return the steps after the handover. ``renewals`` replace the tokens that depend on the management token."""
    promotion = after.promotion
    assert promotion  # noqa: S101 - the handover stores it
    why = "without cross-signing, because the old key is lost" if promotion.root else ""
    return [
        *([_create_member_removal(promotion)] if promotion.lost else []),
        _create_step(
            server_roles.PRIMARY,
            f"{promotion.new} works as the primary",
            [Change("replace", "Consul server pods, which restart as the primary", promotion.new)],
            partial(server_roles.start_primary, promotion),
            expected_s=20,
        ),
        _create_step(
            server_roles.SECONDARIES,
            f"all other datacenters replicate from {promotion.new}",
            [
                Change("replace", "Consul server pods, which restart as a secondary", dc.name)
                for dc in after.secondaries
            ],
            partial(server_roles.start_secondaries, promotion, confirm),
            expected_s=25 * len(after.secondaries),
        ),
        _create_step(
            root_handover.TASK,
            f"only {promotion.new} has the key of the mesh's root CA",
            [Change("replace", "root CA of sidecars and proxies, with a key that only the new primary has", why=why)],
            partial(root_handover.replace_root, promotion),
            expected_s=70 if promotion.root else 40,
        ),
        _create_step(
            "token",
            "meshkit uses a new management token",
            [Change("replace", "Consul's management token")],
            lambda context: save_secrets(context, FederationSecrets.promote),
            expected_s=1,
        ),
        *renewals,
        _create_step(
            "revoke",
            "revoked the old management token",
            [Change("delete", "old management token")],
            _revoke,
            expected_s=3,
        ),
    ]


def _create_member_removal(promotion: Promotion) -> Step[Context]:
    """Return the step that keeps restarted servers from waiting for the lost datacenters."""
    gone = tuple(Datacenter(name, context="") for name in promotion.lost)
    return _create_step(
        "members",
        f"removed the servers of {', '.join(promotion.lost)} from the WAN pool",
        [Change("delete", f"the servers of {name} from the WAN pool") for name in promotion.lost],
        lambda context: teardown.remove_wan_members(context, gone),
        expected_s=3,
    )


def _wait_for_replica(promotion: Promotion, context: Context) -> None:
    def pending() -> str:
        own = replicated_data.read(context, promotion.new)
        missing = replicated_data.list_changes(
            promotion.new, own, promotion.old, replicated_data.read(context, promotion.old)
        )
        return next((f"not replicated yet: {each.what}" for each in missing), "")

    hint = f"find the cause with meshkit check, or keep the primary: meshkit promote {promotion.old}"
    context.wait("replicate", promotion.new, pending, hint=hint)


def _revoke(context: Context) -> None:
    old = read_secrets(context).demoted

    def pending() -> str:
        delete_tokens(context.consul(context.federation.primary.name), old.values())
        left = find_holders(context, old.values())
        return f"old management token not deleted yet in {left}" if left else ""

    context.wait("revoke", context.federation.name, pending)
    save_secrets(context, lambda secrets: secrets.forget(old))
    delete_unused(context)


def _finish(context: Context) -> None:
    shared_state.publish_everywhere(replace(context, federation=replace(context.federation, promotion=None)))


def _create_step(
    name: str, result: str, changes: Sequence[Change], act: Callable[[Context], None], *, expected_s: float
) -> Step[Context]:
    """Return a step with a fixed plan, because a dry run can't read the state that earlier steps would leave."""
    return Step(name, result, lambda _: tuple(changes), act, expected_s=expected_s)


FINISH = _create_step(
    "finish",
    "other changes are allowed again",
    [Change("update", "the desired state, which then allows other changes again")],
    _finish,
    expected_s=2,
)


def _commit(context: Context) -> None:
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


def _spread(context: Context) -> None:
    """Give the new primary's cluster its Secrets, and make all other clusters name it, the old primary's first."""
    promotion = context.federation.promotion
    old = [dc for dc in context.federation.secondaries if promotion and dc.name == promotion.old]
    for dc in old:
        _copy_ca_key(context, dc)
        _resign(context, dc)
    shared_state.publish_everywhere(context)
    secrets = read_secrets(context).promote()
    for dc in (context.federation.primary, *old):
        for manifest in mesh_manifests.create_shared_secrets(dc, secrets, get_chart(context.federation).tokens):
            context.kube[dc.name].apply(manifest)


def delete_unused(context: Context) -> None:
    """Delete the objects that belong to a datacenter's former role."""

    def delete(dc: Datacenter) -> None:
        unused = [("Secret", TOKENS["replication"])]
        if not dc.primary:
            unused = [
                ("Secret", TOKENS["bootstrap"]),
                ("Secret", mesh_manifests.CA_KEY_SECRET),
                ("Lease", mesh_manifests.LEASE),
            ]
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
    data = mesh_manifests.create_state_secret(mesh_manifests.STATE_SECRET, dc, files)["data"]
    change = {"metadata": {"resourceVersion": found.version}, "data": {AUTHORITY: None, SECRETS: None, **data}}
    try:
        context.kube[dc.name].patch(Ref("Secret", mesh_manifests.STATE_SECRET, dc.namespace), change)
    except ConflictError as error:
        raise create_conflict_error() from error


def _read_copy(context: Context, dc: Datacenter) -> shared_state.Copy:
    found = shared_state.read(context.kube[dc.name], dc.namespace)
    if found is None or found.identity.id != _get_identity(context).id:
        raise MeshkitError(
            f"the cluster has no Secret {mesh_manifests.STATE_SECRET} of federation {context.federation.name}",
            hint=f"check that {dc.context} is the right context, or restore the Secret: meshkit federate",
            scope=dc.name,
        )
    return found


def _get_identity(context: Context) -> FederationIdentity:
    identity = context.state.identity()
    if identity is None:
        raise create_conflict_error()
    return identity
