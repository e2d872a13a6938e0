"""Define the steps that rotations have in common.

A rotation first checks that the federation is healthy. The gossip key and the ACL tokens are then replaced in the same
four steps: create new values, make Consul accept both old and new ones, switch the Secrets, and revoke the old values.
So every component has an accepted value at all times, also after an interruption.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import get_latest_start
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.procedures import Step
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation import mesh_manifests, shared_state
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import gateway_replacement
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_files import TOKEN_NAMES, FederationSecrets
from meshkit.mesh.federation.steps import verify_step

REJOIN_S = 180.0
"""Seconds in which a server whose node has returned rejoins the WAN pool. It took 100 s in the lab."""


@dataclass(frozen=True)
class Replacement:
    """The steps that replace secrets.

    ``names`` are keys of ``FederationSecrets``, and ``title`` is the name in messages. After an interruption, the next
    run continues with the new values that already exist. It skips steps that are already complete.
    """

    names: frozenset[str]
    title: str

    def create(self) -> Step[Context]:
        """Return the step that creates the new values."""

        def plan(context: Context) -> tuple[Change, ...]:
            secrets = read_secrets(context)
            exists = self.names <= {*secrets.upcoming, *secrets.retired}
            return () if exists else (Change("create", f"new {self.title}"),)

        def act(context: Context) -> None:
            save_secrets(context, lambda secrets: secrets.prepare(self.names))

        return Step("create", f"created new {self.title}", plan, act, expected_s=1)

    def distribute(
        self, name: str, result: str, change: Change, act: Callable[[Context], None], expected_s: float
    ) -> Step[Context]:
        """Return a step that makes Consul accept the new values in addition to the old values."""

        def plan(context: Context) -> tuple[Change, ...]:
            return () if self.names <= read_secrets(context).retired.keys() else (change,)

        return Step(name, result, plan, act, expected_s=expected_s)

    def switch(self) -> Step[Context]:
        """Return the step that writes the new values to the Secrets of all clusters."""

        def act(context: Context) -> None:
            save_secrets(context, lambda secrets: secrets.switch(self.names))
            secrets = read_secrets(context)
            context.each(lambda dc: _write_secrets(context, dc, secrets))

        change = Change("update", f"Secrets with the {self.title}")
        return Step("secrets", "updated Secrets in all clusters", lambda _: (change,), act, expected_s=1)

    def revoke(self, act: Callable[[Context], None], expected_s: float) -> Step[Context]:
        """Return the last step, which deletes the old values.

        Before that, ``act`` makes Consul reject the old values.
        """

        def finish(context: Context) -> None:
            act(context)
            save_secrets_everywhere(context, lambda secrets: secrets.forget(self.names))

        change = Change("delete", f"old {self.title}")
        return Step("revoke", f"revoked old {self.title}", lambda _: (change,), finish, expected_s=expected_s)


def require_clusters(context: Context) -> None:
    """Raise UnreachableError if a Kubernetes API server is unreachable.

    Don't check Consul, because its servers may still be restarting after an interrupted run.
    """

    def connect(dc: Datacenter) -> None:
        try:
            context.kube[dc.name].version()
        except UnreachableError as error:
            if not dc.primary:
                action = f"remove the datacenter: meshkit leave {dc.name} --skip-unreachable"
            else:
                action = (
                    "replace the primary with meshkit promote NAME --unreachable, or recover it: "
                    f"meshkit recover {dc.name} --context NEW --backup FILE"
                )
            error.hint = f"check that the cluster still exists. If it was deleted, {action}"
            raise

    context.each(connect)


def _check(context: Context) -> None:
    require_clusters(context)
    context.each(lambda dc: gateway_replacement.finish_interrupted(context, "check", dc))
    # An interrupted rotation of tokens may have restarted the primary's only server. That server can't rejoin the WAN
    # pool until another server contacts it, which can take more than a minute.
    secrets = context.state.secrets()
    is_interrupted = secrets and secrets.retired.keys() & TOKEN_NAMES
    is_patient = is_interrupted or _has_any_returned_server(context)
    verify_step.verify_pairs(context if is_patient else verify_step.limit_timeout(context), ())


def _has_any_returned_server(context: Context) -> bool:
    found, _ = context.try_each(partial(_has_returned_server, context))
    return any(found.values())


def _has_returned_server(context: Context, dc: Datacenter) -> bool:
    """Return whether some servers have just started, and others not. Consul rejects their new addresses at first."""
    kube = context.kube[dc.name]
    starts = [get_latest_start(pod) for pod in kube.list("Pod", dc.namespace, selector=SERVER_SELECTOR)]
    since = kube.clock() - timedelta(seconds=REJOIN_S)
    are_new = [start is None or start > since for start in starts]
    return any(are_new) and not all(are_new)


CHECK = Step(
    "check",
    "all datacenters are healthy",
    lambda _: (Change("verify", "the health of all datacenters"),),
    _check,
    expected_s=2,
)
"""Check that all datacenters are healthy.

This is the first step of each rotation, because later steps can't be undone.
"""


def save_secrets(context: Context, change: Callable[[FederationSecrets], FederationSecrets]) -> None:
    """Change the secrets on this machine and in the primary's cluster."""
    context.state.save_secrets(change(read_secrets(context)))
    shared_state.publish(context)


def save_secrets_everywhere(context: Context, change: Callable[[FederationSecrets], FederationSecrets]) -> None:
    """Change the secrets in the secondaries' clusters too, because no later step of the command may update them."""
    context.state.save_secrets(change(read_secrets(context)))
    shared_state.publish_everywhere(context)


def _write_secrets(context: Context, dc: Datacenter, secrets: FederationSecrets) -> None:
    for manifest in mesh_manifests.create_shared_secrets(dc, secrets, get_chart(context.federation).tokens):
        context.kube[dc.name].apply(manifest)
