"""Restore Consul's data in a datacenter, also in a new cluster.

Secondary datacenters delete all tokens and intentions that the primary doesn't have. So the primary's data is
restored before the replication token exists, which the secondaries need to replicate from the primary. The official
chart creates this token during its installation, so a new primary has no mesh gateway until its data is restored.

Consul 2.1 limits the size of requests, to protect the servers' memory from callers without a token. So meshkit raises
the limit only if Consul refuses a snapshot, and only as far as needed. The desired state doesn't change, so the next
installation of the release lowers the limit again.
"""

from __future__ import annotations

import json
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.files.spool import Content
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Ref, SnapshotTooLargeError
from meshkit.clusters.procedures import Step
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.consul.consul_names import SERVER_CERT, SERVERS
from meshkit.mesh.federation import backup_creation, mesh_components, mesh_manifests, restored_root, server_certificates
from meshkit.mesh.federation.backup_archive import Backup
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.chart_interface import RestoreActions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases, mesh_workloads
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.rotation.secret_replacement import save_secrets_everywhere
from meshkit.mesh.federation.rotation.token_rotation import delete_tokens
from meshkit.mesh.federation.runner import STEPS
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.steps import certificate_step, datacenter_step, settings_step, trust_step, verify_step
from meshkit.mesh.pki.authority import Series

TASK = "restore"
BEFORE = frozenset({"certificates", "preflight", "trust", "gateways"})
"""The steps of ``federate`` that come before the restore."""

BACKUP = Change("create", "backup in the state directory", why="of each datacenter that still returns a snapshot")


def create_steps(
    federation: Federation, name: str, backup: Backup, *, is_new: bool = False
) -> tuple[Step[Context], ...]:
    """Return the steps of ``federate``, and steps that install a datacenter's servers and restore their data."""
    datacenter = next(dc for dc in federation.datacenters if dc.name == name)
    servers = Change("create", "Consul servers", name)
    data = Change("replace", "all data in Consul", name)
    chart = get_chart(federation)
    actions = RestoreActions(create_release=_create_spec, restart_clients=_restart_clients)
    checks = []
    if federation.gitops and _needs_closed_gateway(federation, datacenter):
        checks.append(Step("gitops", "", _require_closed_gateway, lambda _: None, expected_s=1, is_independent=True))
    save = partial(_save_current_data, datacenter, is_new=is_new)
    restore = partial(_restore, datacenter, backup, actions)
    later = [step for step in STEPS if step.name not in {*BEFORE, datacenter_step.TASK}]
    if datacenter.primary:
        later.insert([step.name for step in later].index(verify_step.TASK), restored_root.STEP)
    return (
        *checks,
        *(step for step in STEPS if step.name in BEFORE),
        Step(
            "servers",
            f"installed Consul in {name}",
            lambda _: (servers,),
            partial(_install, datacenter, backup),
            expected_s=15,
        ),
        Step("backup", "saved what Consul returned", lambda _: (BACKUP,), save, expected_s=2),
        Step(TASK, f"restored Consul's data in {name}", lambda _: (data,), restore, expected_s=5),
        *(step for step in STEPS if step.name == datacenter_step.TASK),
        *chart.restore.create_steps(federation, datacenter, actions),
        *later,
    )


def _needs_closed_gateway(federation: Federation, datacenter: Datacenter) -> bool:
    """Return whether only a missing mesh gateway keeps the secondaries from replicating an empty datacenter."""
    return datacenter.primary and get_chart(federation).tokens.replicates_at_once


def _require_closed_gateway(context: Context) -> tuple[Change, ...]:
    """Raise MeshkitError if GitOps would give a new primary a mesh gateway while the primary is empty."""
    primary = context.federation.primary
    is_new = not mesh_components.has_object(context, primary, "Secret", mesh_manifests.STATE_SECRET)
    if is_new or not mesh_components.has_object(context, primary, "StatefulSet", SERVERS):
        gateway = mesh_components.GATEWAYS.read(context, primary)
        if gateway is None or gateway["spec"]["replicas"]:
            raise MeshkitError(
                "can't recover the primary, because GitOps would start its mesh gateway before the data is restored",
                hint="let GitOps install the primary's chart with meshGateway.replicas: 0, then run the command again. "
                "Undo this change when the data is restored",
                scope=primary.name,
            )
    return ()


def use_certificates(context: Context, backup: Backup) -> None:
    """Take server certificates from a backup if those of this machine are outdated, and it can't issue new ones."""
    if context.state.has_ca_key():
        return
    now = certificate_step.read_time(context)
    for dc in context.federation.datacenters:
        if context.kube[dc.name].get(Ref("Secret", SERVER_CERT, dc.namespace)) is None:
            trust_step.use_future_certificate(context, dc, now, backup.future.get(dc.name, Series()))


def _install(datacenter: Datacenter, backup: Backup, context: Context) -> None:
    now = certificate_step.read_time(context)
    context.each(lambda dc: server_certificates.restore_future(context, dc, backup.future.get(dc.name, Series()), now))
    wanted = _create_spec(context, datacenter)
    if not _needs_closed_gateway(context.federation, datacenter):
        mesh_releases.install(context, TASK, datacenter, wanted)
    elif not mesh_components.has_object(context, datacenter, "StatefulSet", SERVERS):
        closed = replace(wanted, values=merge_values(wanted.values, {"meshGateway": {"replicas": 0}}))
        mesh_releases.install(context, TASK, datacenter, closed)
    mesh_workloads.wait_until_ready(context, TASK, datacenter, mesh_components.SERVERS)


def _save_current_data(datacenter: Datacenter, context: Context, *, is_new: bool) -> None:
    """Save the data that the restore replaces, as far as Consul returns it. A new cluster has none.

    Delete no older backup, because it may be the one to restore, or better than this one.
    """
    _wait_until_writable(context, datacenter)
    backup, errors = backup_creation.create_backup(context)
    snapshots = {name: content for name, content in backup.snapshots.items() if not is_new or name != datacenter.name}
    for name, error in errors.items():
        context.observe(Note(f"warning: continuing without a backup of this datacenter: {error.text}", name))
    if snapshots:
        path = backup_creation.store(context, replace(backup, snapshots=snapshots))
        context.observe(Note(f"saved the current data of {', '.join(snapshots)} in {path}"))


def _restore(datacenter: Datacenter, backup: Backup, actions: RestoreActions, context: Context) -> None:
    reason = _create_reason(context)
    chart = get_chart(context.federation)
    if datacenter.primary and "bootstrap" in read_secrets(context).retired:
        # The servers create the management token that they read when they started, and the backup may lack it.
        mesh_workloads.restart(context, TASK, datacenter, mesh_components.SERVERS, f"before {reason}")
    _load_snapshot(context, datacenter, backup)
    with chart.restore.adapt_data(context, datacenter, backup.created_at, actions):
        # Servers keep the old CA of the mesh in memory, and would reject requests for certificates for 10 minutes.
        mesh_workloads.restart(context, TASK, datacenter, mesh_components.SERVERS, reason)
    if datacenter.primary and read_secrets(context).revoked_roots:
        _mark_revoked_root(context, datacenter)
    saved = backup.identity.federation
    if datacenter.primary and (saved.primary.name != datacenter.name or saved.promotion):
        # The snapshot of a secondary lacks the key of the mesh's root CA.
        _wait_until_writable(context, datacenter)
        context.consul(datacenter.name).close_acl_bootstrap()
        mesh_ca.create_root(context, is_key_lost=True)
    if mesh_components.has_probe(context, datacenter):
        # These pods register their address when they start, and the backup can contain older addresses.
        for workload in chart.pods.restarted_after_restore:
            mesh_workloads.restart(context, TASK, datacenter, workload, reason)


def _mark_revoked_root(context: Context, primary: Datacenter) -> None:
    """Make a rotation due if the backup has brought back a revoked root CA. Proxies need that root until then."""
    _wait_until_writable(context, primary)
    root = mesh_ca.get_active_root(context, primary.name)["ID"]
    revoked = dict(read_secrets(context).revoked_roots)
    if revoked.pop(root, None) is not None:
        due = {**read_secrets(context).due, mesh_ca.TASK: root}
        save_secrets_everywhere(context, lambda secrets: replace(secrets, due=due, revoked_roots=revoked))
        mesh_ca.announce_roots(context)


def _load_snapshot(context: Context, datacenter: Datacenter, backup: Backup) -> None:
    # A secondary receives the management token from the primary, also after the restore if the backup has an older one.
    _wait_until_writable(context, datacenter)
    with get_chart(context.federation).restore.keep_access(context, datacenter, backup.identity.federation):
        send_snapshot(context, datacenter, backup.snapshots[datacenter.name])
        _wait_until_writable(context, datacenter)
    consul = context.consul(datacenter.name)
    servers = mesh_components.SERVERS.read(context, datacenter)
    for number in range(servers["spec"]["replicas"] if servers else 0):
        # Consul rejects servers whose name is registered with another ID. After the restart, they register themselves.
        consul.deregister_node(f"{SERVERS}-{number}")
    if datacenter.primary:
        # The tokens in use can be newer than the backup, which would otherwise make revoked ones valid again.
        settings_step.write_acls(context, consul)
        _revoke_replaced_tokens(context, backup)


def _restart_clients(context: Context, datacenter: Datacenter) -> None:
    mesh_workloads.restart_clients(context, TASK, datacenter, _create_reason(context))


def _create_reason(context: Context) -> str:
    return f"restore at {context.clock.now().isoformat()}"


def _create_spec(context: Context, datacenter: Datacenter) -> ReleaseSpec:
    return mesh_releases.create_consul_spec(context, datacenter, mesh_releases.require_gateway_addresses(context))


def _wait_until_writable(context: Context, datacenter: Datacenter) -> None:
    context.wait(TASK, datacenter.name, lambda: settings_step.find_blocker(context, datacenter))


def _revoke_replaced_tokens(context: Context, backup: Backup) -> None:
    replaced = backup.secrets.all_tokens - read_secrets(context).all_tokens
    delete_tokens(context.consul(context.federation.primary.name), replaced)


def send_snapshot(context: Context, datacenter: Datacenter, snapshot: Content) -> None:
    """Replace a datacenter's data. Raise SnapshotTooLargeError if meshkit can't change the servers' settings."""
    try:
        context.consul(datacenter.name).restore_snapshot(snapshot)
    except SnapshotTooLargeError:
        release = _create_spec_with_limit(context, datacenter, len(snapshot))
        if release is None:
            raise
        context.observe(Progress(TASK, "restarting the servers with a higher limit for requests", datacenter.name))
        mesh_releases.install(context, TASK, datacenter, release)
        mesh_workloads.wait_until_ready(context, TASK, datacenter, mesh_components.SERVERS)
        _wait_until_writable(context, datacenter)
        context.consul(datacenter.name).restore_snapshot(snapshot)


def _create_spec_with_limit(context: Context, datacenter: Datacenter, limit_bytes: int) -> ReleaseSpec | None:
    """Return Consul's release with another limit, or None if GitOps owns it or the user's settings are a template."""
    if context.federation.gitops:
        return None
    wanted = _create_spec(context, datacenter)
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
