"""Send a snapshot to servers that limit the size of requests, as Consul 2.1 does.

The limit protects the servers' memory from callers without a token. So it is raised only if Consul refuses a snapshot,
and only as far as needed. The desired state doesn't change, so the next installation of the release lowers it again.
"""

from __future__ import annotations

import json
from dataclasses import replace

from meshkit.base.events import Progress
from meshkit.base.files.spool import Content
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import SnapshotTooLargeError
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.federation import components
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import releases, workloads
from meshkit.mesh.federation.steps import settings


def send_snapshot(context: Context, task: str, datacenter: Datacenter, snapshot: Content) -> None:
    """Replace a datacenter's data. Raise SnapshotTooLargeError if meshkit can't change the servers' settings."""
    try:
        context.consul(datacenter.name).restore_snapshot(snapshot)
    except SnapshotTooLargeError:
        release = _create_release(context, datacenter, len(snapshot))
        if release is None:
            raise
        context.observe(Progress(task, "restarting the servers with a higher limit for requests", datacenter.name))
        releases.install(context, task, datacenter, release)
        workloads.wait_until_ready(context, task, datacenter, components.SERVERS)
        context.wait(task, datacenter.name, lambda: settings.find_blocker(context, datacenter))
        context.consul(datacenter.name).restore_snapshot(snapshot)


def _create_release(context: Context, datacenter: Datacenter, limit_bytes: int) -> ReleaseSpec | None:
    """Return Consul's release with another limit, or None if GitOps owns it or the user's settings are a template."""
    if context.federation.gitops:
        return None
    wanted = releases.create_consul_spec(context, datacenter, releases.require_gateway_addresses(context))
    try:
        config = json.loads(get_value(wanted.values, "server.extraConfig") or "{}")
    except ValueError:
        return None
    config = merge_values(config, {"limits": {"http_max_request_body_size": limit_bytes}})
    values = merge_values(wanted.values, {"server": {"extraConfig": json.dumps(config)}})
    installed = context.helm(datacenter.name).values(wanted.name, datacenter.namespace)
    if get_value(installed, "meshGateway.replicas") == 0:
        # Secondaries must not reach a primary that is still empty.
        values = merge_values(values, {"meshGateway": {"replicas": 0}})
    return replace(wanted, values=values)
