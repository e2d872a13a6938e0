"""Define the names, labels and ports that meshkit shares with the charts of the mesh probe."""

from __future__ import annotations

PROBE_RELEASE = "mesh-probe"
PROBE_SELECTOR = "app=mesh-probe,release=mesh-probe"
PROBES_OBJECTS = "app=mesh-probe"
"""Label selector for all objects of the probe, including CronJobs, the agent's program and its results."""

SCHEDULE_RELEASE = "mesh-probe-schedule"

# The Deployment that collects the results of scheduled probes from nodes.
COLLECTOR = "mesh-probe-nodes"
COLLECTOR_SELECTOR = "app=mesh-probe,component=node-collector"

# The name of the agent's container in the probe's pod, and the agent's port. Upstreams use ports from 9101.
AGENT_CONTAINER = "agent"
AGENT_PORT = 9100


def agent_archive(digest: str) -> str:
    """Return the name of the ConfigMap for the agent's program with this SHA-256 digest."""
    return f"mesh-probe-agent-{digest[:12]}"
