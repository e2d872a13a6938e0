"""Implement the parts of the interface for which the light chart has nothing to do.

The chart has no injector, controller, CRDs or Jobs. Its pods get their tokens from Secrets, and register themselves.
"""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul, Kube, Manifest
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation.charts.official import application_pods
from meshkit.mesh.federation.context import Context


class NoWebhook:
    """The chart has no webhook, so no pod depends on one."""

    def check_versions(self, *_: object) -> tuple[MeshkitError, ...]:
        """Accept all versions of Kubernetes."""
        return ()

    def plan(self, _: Context) -> tuple[Change, ...]:
        """Return no changes."""
        return ()

    def act(self, _: Context) -> None:
        """Do nothing."""


class NoApplicationPods:
    """The chart injects no proxies, so no pod of an application has a version or a CA from it."""

    def report_missing_sidecars(self, context: Context) -> None:
        """Warn about pods that ask the official chart for a sidecar."""
        for name, pods in application_pods.find_without_sidecars(context).items():
            text = application_pods.describe_missing_sidecars(pods)
            context.observe(Note(f"{text}. The light chart injects no sidecars", name))

    def report_old_sidecars(self, _: Context) -> None:
        """Report nothing."""

    def plan_restarts(self, *_: object, **_options: object) -> tuple[Change, ...]:
        """Return no restarts."""
        return ()

    def require_new_ca(self, *_: object) -> None:
        """Accept the new CA."""

    def report_old_ca(self, _: Context) -> None:
        """Report nothing."""


class NoRegistration:
    """The chart's gateways register and deregister themselves, and share one token."""

    def wait_for_sidecars(self, *_: object) -> None:
        """Don't wait."""

    def register_starting(self, *_: object) -> None:
        """Do nothing."""

    def hand_over(self, *_: object) -> None:
        """Do nothing."""

    def deregister(self, *_: object) -> None:
        """Do nothing."""

    def list_abandoned(self, *_: object) -> tuple[Manifest, ...]:
        """Return no pods."""
        return ()

    def delete_unused_tokens(self, *_: object) -> None:
        """Do nothing."""


class NoServerTokens:
    """The chart creates no tokens. Its servers use meshkit's token ``agent``."""

    def replace(self, *_: object) -> None:
        """Do nothing."""

    def delete(self, _: Consul) -> None:
        """Do nothing."""


class NoLogins:
    """The chart's pods don't log in, so they work with restored data as soon as meshkit has written its tokens."""

    def describe_outage(self, _: Datacenter) -> str:
        """Return no warning."""
        return ""

    def keep_access(self, *_: object) -> AbstractContextManager[None]:
        """Do nothing around the loading of a snapshot."""
        return nullcontext()

    def adapt_data(self, *_: object) -> AbstractContextManager[None]:
        """Do nothing around the restart of the servers."""
        return nullcontext()

    def create_steps(self, *_: object) -> tuple[Step[Context], ...]:
        """Return no steps."""
        return ()


class NoLeftovers:
    """``helm uninstall`` removes all objects of the chart, and none of them belongs to the user."""

    def list_deletions(self, *_: object) -> tuple[Deletion, ...]:
        """Return no deletions."""
        return ()

    def check_crds(self, *_: object) -> None:
        """Allow the removal."""

    def delete_custom_resources(self, *_: object, **_options: object) -> None:
        """Do nothing."""

    def delete_remaining(self, *_: object) -> None:
        """Do nothing."""

    def find_leftovers(self, *_: object) -> tuple[str, ...]:
        """Return no objects."""
        return ()

    def describe_cluster_objects(self, _: Kube) -> str:
        """Return no text."""
        return ""

    def revoke_logins(self, *_: object) -> None:
        """Do nothing."""
