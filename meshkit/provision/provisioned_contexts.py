"""Reach the clusters that meshkit created in clouds, and add their contexts to the user's kubeconfig."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from meshkit.base.errors import ForbiddenError
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.kubernetes import is_ready
from meshkit.base.process import invocation
from meshkit.clusters import clients
from meshkit.clusters.backends.credential_plugin import run_plugin
from meshkit.clusters.backends.kubeconfig_files import Entry
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session
from meshkit.lab import own_contexts
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_records import Access, Record
from meshkit.provision.provision_inventory import Inventory

CONFLICT = "rename the datacenter, or replace its key cloud with context to use the existing cluster"


def check(federation: str, name: str) -> None:
    """Raise UsageError if the user's kubeconfig has another entry with a datacenter's name."""
    own_contexts.check_conflict(name, CONFLICT, _get_owner(federation))


def check_login(record: Record) -> None:
    """Get a token for a future cluster. OpenTofu's login can work although that of the credential plugin doesn't."""
    cloud = CLOUDS[record.spec.cloud]
    user = _create_user([cloud.plugin, *cloud.plugin_arguments.replace("REGION", record.spec.region).split()])
    run_plugin(record.name, Entry(fields=user), Entry(), person=False)


def add(inventory: Inventory, record: Record) -> None:
    """Add a cluster's context. Remember the file, because ``down`` may run with another kubeconfig."""
    if record.access:
        path = own_contexts.default_file().absolute()
        inventory.save(replace(record, kubeconfigs=tuple(sorted({*record.kubeconfigs, str(path)}))))
        own_contexts.merge(path, _create_entries(record.name, record.access), _get_owner(inventory.federation))


def remove(federation: str, record: Record) -> None:
    """Remove a cluster's context, unless the user has pointed it to another server."""
    for path in {*own_contexts.files(), *map(Path, record.kubeconfigs)}:
        if record.access and os.access(path, os.W_OK):
            own_contexts.remove(path, record.name, _get_owner(federation, record.access.server))


def connect(inventory: Inventory, record: Record, access: Access, timeout_s: float) -> Session[PlainCluster]:
    """Connect to a cluster without the user's kubeconfig, whose context could lead to another cluster."""
    return connect_with(inventory, record, _create_entries(record.name, access), timeout_s)


def connect_with(
    inventory: Inventory, record: Record, entries: Mapping[str, object], timeout_s: float
) -> Session[PlainCluster]:
    """Connect to a cluster with a kubeconfig whose context has the datacenter's name."""
    folder = PrivateFolder(inventory.get_workspace(record.cloud_name).path)
    folder.write("kubeconfig", json.dumps(entries).encode())
    with invocation.use(replace(invocation.get(), kubeconfig=str(folder.path / "kubeconfig"))):
        session = clients.connect([PlainCluster(record.name, record.name)], inventory.observe, timeout_s)
    return replace(session, clock=inventory.clock)


def wait_for_nodes(session: Session[PlainCluster], record: Record) -> None:
    """Wait until the login works and the nodes are ready, because their number decides that of Consul's servers."""

    def pending() -> str:
        try:
            ready = sum(map(is_ready, session.kube[record.name].list("Node", only=("status.conditions",))))
        except ForbiddenError:
            return "access not granted yet"
        return f"only {ready} of {record.spec.nodes} nodes ready" if ready < record.spec.nodes else ""

    hint = "check the cluster in the cloud's console, and that allowedRanges and admins include you"
    session.wait("cluster", record.name, pending, hint=hint)


def _get_owner(federation: str, server: str = "") -> own_contexts.Owner:
    return own_contexts.Owner(f"federation {federation}", f"meshkit-up-{federation}", server)


def _create_user(argv: list[str]) -> dict[str, Any]:
    command, *arguments = argv
    login = {"apiVersion": "client.authentication.k8s.io/v1beta1", "command": command, "args": arguments}
    profile = os.environ.get("AWS_PROFILE") if command == "aws" else None
    environment = {"env": [{"name": "AWS_PROFILE", "value": profile}]} if profile else {}
    return {"exec": {**login, **environment}}


def _create_entries(name: str, access: Access) -> dict[str, Any]:
    return {
        "current-context": name,
        "clusters": [{"name": name, "cluster": {"server": access.server, "certificate-authority-data": access.ca}}],
        "users": [{"name": name, "user": _create_user(access.login)}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
    }
