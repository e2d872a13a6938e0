"""Define the steps of a promotion. Those before the handover need the old primary."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation, Promotion
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.caller import Confirm
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.promotion import handover, replicas, roles, root_ca
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.rotation.replacement import save_secrets
from meshkit.mesh.federation.rotation.tokens import delete_tokens
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state.secrets import FederationSecrets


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
            partial(root_ca.share_key, promotion),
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
            handover.commit(context)
        handover.spread(context)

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
            roles.PRIMARY,
            f"{promotion.new} works as the primary",
            [Change("replace", "Consul server pods, which restart as the primary", promotion.new)],
            partial(roles.start_primary, promotion),
            expected_s=20,
        ),
        _create_step(
            roles.SECONDARIES,
            f"all other datacenters replicate from {promotion.new}",
            [
                Change("replace", "Consul server pods, which restart as a secondary", dc.name)
                for dc in after.secondaries
            ],
            partial(roles.start_secondaries, promotion, confirm),
            expected_s=25 * len(after.secondaries),
        ),
        _create_step(
            root_ca.TASK,
            f"only {promotion.new} has the key of the mesh's root CA",
            [Change("replace", "root CA of sidecars and proxies, with a key that only the new primary has", why=why)],
            partial(root_ca.replace_root, promotion),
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
        own = replicas.read(context, promotion.new)
        missing = replicas.list_changes(promotion.new, own, promotion.old, replicas.read(context, promotion.old))
        return next((f"not replicated yet: {each.what}" for each in missing), "")

    hint = f"find the cause with meshkit check, or keep the primary: meshkit promote {promotion.old}"
    context.wait("replicate", promotion.new, pending, hint=hint)


def _revoke(context: Context) -> None:
    old = read_secrets(context).demoted

    def has_old_token(dc: Datacenter) -> bool:
        return any(context.consul(dc.name).token(each.reveal()) for each in old.values())

    def pending() -> str:
        delete_tokens(context.consul(context.federation.primary.name), list(old.values()))
        left = [name for name, has_any in context.each(has_old_token).items() if has_any]
        return f"old management token not deleted yet in {', '.join(left)}" if left else ""

    context.wait("revoke", context.federation.name, pending)
    save_secrets(context, lambda secrets: secrets.forget(old))
    handover.delete_unused(context)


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
