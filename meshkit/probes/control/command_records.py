"""Record commands that change a mesh, so that the outages of scheduled probes can list them."""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.clusters import command_events
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE


def record_command(session: AnySession, command: str, clusters: Iterable[Cluster] | None = None) -> None:
    """Let the outages of these clusters (default: all) list a command, if probes are scheduled."""
    command_events.record(session, command, SCHEDULE_RELEASE, clusters)
