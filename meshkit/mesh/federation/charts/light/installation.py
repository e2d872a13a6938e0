"""Install the light chart, whose pods start without help."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.model.federation import Datacenter
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import Workload


def start(context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Install or upgrade the release if it is not up to date. Helm ends when it has applied the objects."""
    helm_releases.install(context, task, datacenter, wanted)


def wait_for_jobs(*_: object) -> None:
    """Do nothing, because the chart has no Jobs."""


def watch_pods(context: Context, _: Sequence[Datacenter]) -> Context:
    """Return the context unchanged, because each wait already names all pods that can delay it."""
    return context


def finish_start(*_: object) -> None:
    """Do nothing, because ready pods work."""


def list_clients(*_: object) -> tuple[Workload, ...]:
    """Return nothing, because the pods reload the CA, and have their tokens from Secrets."""
    return ()
