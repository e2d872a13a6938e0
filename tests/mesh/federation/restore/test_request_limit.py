"""Test restores into servers that limit the size of requests."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from fakes.consul import FakeConsul
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.clusters.backends.client_protocols import SnapshotTooLargeError
from meshkit.mesh.federation import federation_lock, runner
from meshkit.mesh.federation.backup_creation import create_backup
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.restore_steps import create_steps, send_snapshot

LIMIT = "http_max_request_body_size"


def read_values(mesh):
    return mesh.context().helm("aks").values("consul", "consul")


def read_limits(values):
    return json.loads(get_value(values, "server.extraConfig") or "{}").get("limits", {})


def limit_requests(mesh, monkeypatch):
    """Let the primary refuse snapshots above its release's limit. Return the release's values at each accepted one."""
    restore_snapshot, accepted = FakeConsul.restore_snapshot, []

    def restore_if_small(consul, content):
        if len(content) > read_limits(read_values(mesh)).get(LIMIT, 0):
            raise SnapshotTooLargeError("too large")
        accepted.append(read_values(mesh))
        restore_snapshot(consul, content)

    monkeypatch.setattr(FakeConsul, "restore_snapshot", restore_if_small)
    return accepted


@pytest.mark.parametrize("is_lost", [False, True], ids=["running primary", "lost primary"])
def test_limit_is_raised_only_during_restore(mesh, monkeypatch, is_lost):
    backup, _ = create_backup(mesh.context())
    before = read_values(mesh)
    accepted = limit_requests(mesh, monkeypatch)
    if is_lost:
        mesh.add_cluster("aks")  # replaces the old one

    with federation_lock.held(mesh.context()) as locked:
        runner.run(locked, create_steps(mesh.federation, "aks", backup))

    (values,) = accepted
    assert read_limits(values) == {LIMIT: len(backup.snapshots["aks"])}
    assert values["meshGateway"]["replicas"] == before["meshGateway"]["replicas"]
    assert read_limits(read_values(mesh)) == {}


def test_settings_and_closed_gateway_stay_with_official_chart(official, monkeypatch):
    context = official.context()
    primary = official.federation.primary
    snapshot = context.consul("aks").snapshot()
    release = mesh_releases.create_consul_spec(context, primary, mesh_releases.require_gateway_addresses(context))
    closed = merge_values(release.values, {"meshGateway": {"replicas": 0}})
    mesh_releases.install(context, "restore", primary, replace(release, values=closed))
    before = json.loads(read_values(official)["server"]["extraConfig"])
    accepted = limit_requests(official, monkeypatch)

    send_snapshot(context, "restore", primary, snapshot)

    (values,) = accepted
    assert json.loads(values["server"]["extraConfig"]) == before | {"limits": {LIMIT: len(snapshot)}}
    assert values["meshGateway"]["replicas"] == 0


def test_release_of_gitops_stays_unchanged(mesh, monkeypatch):
    snapshot = mesh.context().consul("aks").snapshot()
    limit_requests(mesh, monkeypatch)
    mesh.federation = replace(mesh.federation, gitops=True)

    with pytest.raises(SnapshotTooLargeError):
        send_snapshot(mesh.context(), "restore", mesh.federation.primary, snapshot)

    assert read_limits(read_values(mesh)) == {}
