"""Test replacing the CA of the Consul servers."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from fakes.applications import inject
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner, shared_state
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.rotation import ca_rotation, rotation_plans
from meshkit.mesh.federation.rotation.ca_rotation import STEPS, STEPS_WITH_RESTARTS
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.pki import certs
from meshkit.probes.control import schedule_release
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec

CA, SERVER = (Ref("Secret", name, "consul") for name in ("meshkit-ca", "meshkit-server-cert"))


def check_ca(mesh: FakeFederation, old: str) -> None:
    """Check that all datacenters trust only a new CA, and use certificates from it."""
    new = mesh.state.ca_certificate()
    assert new
    assert len(certs.inspect_all(new)) == 1
    assert new != old
    for name, cluster in mesh.clusters.items():
        assert secret_text(cluster.find(CA), "tls.crt") == new
        assert certs.is_issued_by(secret_text(cluster.find(SERVER), "tls.crt"), new)
        assert certs.is_issued_by(mesh.wan.certificate(name, "consul-server-0"), new)
    assert mesh.wan.reaches("aks", "eks")
    assert not [change for step, changes in runner.plan(mesh.context()) for change in changes if step.name == "trust"]


def read_ca(mesh: FakeFederation) -> str:
    found = mesh.state.ca_certificate()
    assert found
    return found


def test_rotation_replaces_ca_everywhere(mesh: FakeFederation) -> None:
    old = read_ca(mesh)
    runner.run(mesh.context(), STEPS)
    check_ca(mesh, old)


def test_first_encryption_of_key_is_reported(mesh: FakeFederation) -> None:
    for _ in range(2):
        runner.run(mesh.context(state=State("mesh", b"also for backups")), STEPS)

    assert mesh.state.is_ca_key_encrypted()
    assert len([event for event in mesh.events if isinstance(event, Note) and "passphrase" in event.text]) == 1


def test_scheduled_probes_trust_new_ca(mesh: FakeFederation) -> None:
    # The agent runs the first entry, and a CronJob runs the second entry.
    mesh_schedules.deploy_schedule(
        mesh.context(), ScheduleSpec((ProbeSpec("often", every_s=10.0), ProbeSpec("rarely", every_s=3600.0)))
    )
    before = schedule_release.read_schedules(mesh.context())

    runner.run(mesh.context(), STEPS)

    after = schedule_release.read_schedules(mesh.context())
    for name in mesh.clusters:
        requests = [probe.target for probe in after[name].probes if isinstance(probe.target, HttpTarget)]
        assert [target.roots for target in requests] == [read_ca(mesh)] * 2
        assert (after[name].wanted, len(after[name].probes)) == (before[name].wanted, len(before[name].probes))


def test_schedule_that_cannot_be_changed_does_not_stop_rotation(mesh: FakeFederation) -> None:
    old = read_ca(mesh)
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((ProbeSpec("often", every_s=10.0),)))
    mesh.wan.helms["eks"].leave(schedule_release.SCHEDULE_RELEASE, "consul", "pending-upgrade", foreign=True)

    runner.run(mesh.context(), STEPS)

    check_ca(mesh, old)
    assert {event.scope for event in mesh.events if isinstance(event, Note) and "schedule" in event.text} == {"eks"}


def test_lost_key_can_be_replaced(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    # Other machines don't have the CA key, because the clusters only store the CA certificate.
    old, known = read_ca(mesh), mesh.state.identity()
    assert known
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.state.path.parent / "other"))
    state = State("mesh")
    shared_state.refresh(state, known, lambda dc: mesh.clusters[dc.name], dict)
    assert not state.has_ca_key()
    with state.locked():
        runner.run(mesh.context(state=state), STEPS)
    check_ca(mesh, old)
    assert mesh.state.has_ca_key()


def test_other_machine_replaces_its_old_key(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    files = mesh.state.export_files()
    runner.run(mesh.context(), STEPS)
    new = read_ca(mesh)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.state.path.parent / "other"))
    mesh.state.import_files(files)
    assert mesh.next_run().state.ca_certificate() == new
    assert not mesh.state.has_ca_key()


@pytest.mark.long
def test_rotation_continues_after_interruption_at_any_write(create: Callable[[], FakeFederation]) -> None:
    """The datacenters stay connected after each interruption, and the next run completes the rotation."""
    killer = Killer(at_write=0)
    runner.run(create().context(killer=killer), STEPS)
    assert killer.writes > 10
    for place in range(1, killer.writes + 1):
        mesh = create()
        old = read_ca(mesh)
        with pytest.raises(Killed):
            runner.run(mesh.context(killer=Killer(place)), STEPS)
        assert mesh.wan.reaches("aks", "eks"), f"write {place}"
        runner.run(mesh.next_run(), STEPS)
        check_ca(mesh, old)


def test_unreachable_datacenter_prevents_rotation(mesh: FakeFederation) -> None:
    old = read_ca(mesh)
    mesh.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError):
        runner.run(mesh.context(), STEPS)
    assert read_ca(mesh) == old


def test_official_chart_waits_for_applications(official: FakeFederation) -> None:
    old, eks = read_ca(official), official.clusters["eks"]
    inject(eks, "web-5d8f-x", old, "ReplicaSet/web-5d8f")
    inject(eks, "db-0", old, "StatefulSet/db")
    inject(eks, "debug", old)
    with pytest.raises(MeshkitError, match="trust only the old CA") as raised:
        runner.run(official.context(), STEPS_WITH_RESTARTS)
    restart = "kubectl --context eks -n shop rollout restart deployment/web statefulset/db"
    commands = f"{restart} && {restart.replace('restart', 'status')} && meshkit rotate ca"
    assert raised.value.hint == f"restart the pods, then continue on this machine: {commands}"
    assert raised.value.detail.splitlines() == [
        "eks: pod shop/db-0",
        "eks: pod shop/debug (no command can restart it: delete it, and create it again)",
        "eks: pod shop/web-5d8f-x",
    ]
    assert all(certs.is_issued_by(official.wan.certificate(name, "consul-server-0"), old) for name in ("aks", "eks"))
    for name in ("web-5d8f-x", "db-0", "debug"):
        inject(eks, name, secret_text(eks.find(CA), "tls.crt"))
    runner.run(official.next_run(), STEPS_WITH_RESTARTS)
    check_ca(official, old)


def test_plan_names_applications_that_lack_new_ca(official: FakeFederation) -> None:
    def plan() -> list[str]:
        steps = {step.name: changes for step, changes in runner.plan(official.context(), STEPS_WITH_RESTARTS)}
        return [change.what for change in steps["applications"]]

    for name in ("api", "web"):
        inject(official.clusters["aks"], name, read_ca(official))
    assert plan() == ["restart of pod shop/api", "restart of pod shop/web"]
    runner.run(official.context(), STEPS_WITH_RESTARTS[:4])
    inject(official.clusters["aks"], "api", read_ca(official))
    assert plan() == ["restart of pod shop/web"]


def test_renewal_does_not_use_ca_that_applications_lack(official: FakeFederation) -> None:
    old = read_ca(official)
    inject(official.clusters["eks"], "web", old)
    runner.run(official.context(), STEPS_WITH_RESTARTS[:4])
    with pytest.raises(MeshkitError, match="trust only the old CA"):
        runner.run(official.context(), ca_rotation.CERTIFICATE_STEPS)
    assert certs.is_issued_by(secret_text(official.clusters["eks"].find(SERVER), "tls.crt"), old)


def test_other_deployments_of_chart_restart_if_they_have_the_ca(official: FakeFederation) -> None:
    labels, aks = {"app": "consul", "release": "consul"}, official.clusters["aks"]
    for name, secret in (("consul-ingress-gateway", "meshkit-ca"), ("consul-webhook-cert-manager", "other")):
        pod = {"containers": [{"name": name}], "volumes": [{"name": "ca", "secret": {"secretName": secret}}]}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        aks.put(
            {"kind": "Deployment", "metadata": {"name": name, "namespace": "consul", "labels": labels}, "spec": spec}
        )
    runner.run(official.context(), STEPS_WITH_RESTARTS)
    new = certs.inspect(read_ca(official)).fingerprint
    restarted = [each["metadata"]["name"] for each in aks.every("Deployment") if new in repr(each)]
    assert restarted == ["consul-connect-injector", "consul-ingress-gateway", "consul-mesh-gateway"]


@pytest.mark.long
def test_official_rotation_continues_after_interruptions(official: FakeFederation) -> None:
    runner.run(official.context(), STEPS_WITH_RESTARTS[2:])  # the first rotation has more writes than later ones
    killer = Killer(at_write=0)
    runner.run(official.context(killer=killer), STEPS_WITH_RESTARTS[2:])
    for place in range(1, killer.writes + 1, 3):
        old = read_ca(official)
        with pytest.raises(Killed):
            runner.run(official.context(killer=Killer(place)), STEPS_WITH_RESTARTS[2:])
        assert official.wan.reaches("aks", "eks"), f"write {place}"
        runner.run(official.next_run(), STEPS_WITH_RESTARTS[2:])
        check_ca(official, old)
        assert "draining" not in repr([cluster.every("Pod") for cluster in official.clusters.values()])


def test_api_gateway_gets_new_ca_with_new_deployment(official: FakeFederation) -> None:
    pod = inject(official.clusters["eks"], "edge-5d8f-x", read_ca(official), "ReplicaSet/edge-5d8f")
    labels = {"gateway.consul.hashicorp.com/managed": "true", "pod-template-hash": "5d8f"}
    official.clusters["eks"].put(pod | {"metadata": pod["metadata"] | {"labels": labels}})
    with pytest.raises(MeshkitError, match="trust only the old CA") as raised:
        runner.run(official.context(), STEPS_WITH_RESTARTS)
    assert raised.value.hint.endswith(": kubectl --context eks -n shop delete deployment/edge && meshkit rotate ca")
    assert "an API gateway is down until" in raised.value.detail


def test_next_run_publishes_saved_ca(official: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    old, eks = read_ca(official), official.clusters["eks"]
    secret = eks.find(CA)
    assert secret
    with monkeypatch.context() as patched:
        patched.setattr(shared_state, "publish_everywhere", lambda _: None)
        runner.run(official.context(), STEPS_WITH_RESTARTS[:3])
    eks.patch(CA, {"data": secret["data"]})  # as federate does on another machine
    saved = read_ca(official)
    runner.run(official.next_run(), STEPS_WITH_RESTARTS[:3])
    assert secret_text(eks.find(CA), "tls.crt") == old + saved.removesuffix(old)
    copy = shared_state.read(official.clusters["aks"], "consul")
    assert copy
    assert copy.files["authority.pem"].decode() == saved


def test_other_machine_creates_third_ca_only_if_key_is_lost(
    official: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, files = read_ca(official), official.state.export_files()
    runner.run(official.context(), STEPS_WITH_RESTARTS[:4])
    both = read_ca(official)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(official.state.path.parent / "other"))
    official.state.import_files(files)
    with pytest.raises(MeshkitError, match="the new CA key is not on this machine"):
        runner.run(official.next_run(), rotation_plans.get_steps(official.federation, ["ca"]))
    assert read_ca(official) == both
    runner.run(official.next_run(), rotation_plans.get_steps(official.federation, ["ca"], is_key_lost=True))
    check_ca(official, old)
