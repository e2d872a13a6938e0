"""Test DNS for names under ``.consul`` in a whole federation."""

from __future__ import annotations

import shlex
from dataclasses import replace

import pytest

from fakes import dns, plans
from fakes.dns import COREFILE, read_corefile
from fakes.federation import FakeFederation
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official import official_values
from meshkit.mesh.federation.dns import dns_configuration, dns_forwarding
from meshkit.mesh.federation.drift import list_differences
from meshkit.mesh.federation.removal import teardown

SERVICE = Ref("Service", "meshkit-dns", "consul")
USERS_BLOCK = "consul:53 {{\n    forward . {}\n}}\n"


@pytest.fixture
def mesh(mesh: FakeFederation) -> FakeFederation:
    """Return a federation with CoreDNS in both clusters."""
    dns.install(mesh)
    return mesh


def enable(mesh: FakeFederation) -> dict[str, str]:
    context = mesh.context()
    return context.each(lambda dc: dns_forwarding.enable(context, dc))


def disable(mesh: FakeFederation) -> dict[str, str]:
    context = mesh.context()
    return context.each(lambda dc: dns_forwarding.disable(context, dc))


def corefiles(mesh: FakeFederation) -> set[str]:
    return {read_corefile(cluster) for cluster in mesh.clusters.values()}


def notes(mesh: FakeFederation) -> list[str]:
    return [event.text for event in mesh.events if isinstance(event, Note)]


def test_enable_twice_changes_nothing_and_disable_restores(mesh: FakeFederation) -> None:
    before = mesh.clusters["aks"].everything()

    assert enable(mesh) == {"aks": "", "eks": ""}
    version = mesh.clusters["aks"].find(dns.CONFIG)
    assert corefiles(mesh) != {COREFILE}

    enable(mesh)
    assert mesh.clusters["aks"].find(dns.CONFIG) == version

    disable(mesh)
    assert corefiles(mesh) == {COREFILE}
    assert mesh.clusters["aks"].everything() == before


def test_failed_lookups_undo_the_change(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns_forwarding, "find_failure", lambda *_: "can't resolve web.service.eks.consul")
    context = mesh.context()

    with pytest.raises(DeadlineError, match=r"can't resolve web\.service\.eks\.consul"):
        dns_forwarding.enable(context, context.federation.primary)

    assert corefiles(mesh) == {COREFILE}
    assert notes(mesh) == ["restored configmap/coredns"]
    assert mesh.clusters["aks"].find(SERVICE) is None


def test_new_address_is_noticed_and_repaired(mesh: FakeFederation) -> None:
    enable(mesh)
    context, cluster = mesh.context(), mesh.clusters["aks"]
    assert list_differences(context, context.federation.primary) == ()

    service = cluster.find(SERVICE)
    assert service
    service["spec"]["clusterIP"] = "10.43.0.99"
    cluster.put(service)

    text = "DNS in configmap/coredns: names under .consul are not forwarded to 10.43.0.99"
    assert list_differences(context, context.federation.primary) == (text,)
    enable(mesh)
    assert "forward . 10.43.0.99 " in read_corefile(cluster)


def enable_over_udp(mesh: FakeFederation) -> set[str]:
    """Install the entry of earlier versions of meshkit. Return the Corefiles."""
    enable(mesh)
    block = "consul:53 {\n    errors\n    cache 5\n    forward . 10.43.0.10\n}\n"
    dns.install(mesh, f"# BEGIN meshkit: meshkit dns disable removes this block\n{block}# END meshkit\n{COREFILE}")
    return corefiles(mesh)


def test_entry_for_udp_is_healthy_and_enable_switches_to_tcp(mesh: FakeFederation) -> None:
    enable_over_udp(mesh)
    primary = mesh.federation.primary
    assert dns_configuration.read(mesh.clusters["aks"], primary).state == "enabled"
    assert list_differences(mesh.context(), primary) == ()

    enable(mesh)

    assert all("forward . 10.43.0.10 {\n        force_tcp\n    }\n" in text for text in corefiles(mesh))


@pytest.mark.parametrize("blocked", ["tcp", "udp"], ids=["before the switch", "after the switch"])
def test_failed_switch_to_tcp_keeps_entry_for_udp(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, blocked: str
) -> None:
    before = enable_over_udp(mesh)
    monkeypatch.setattr(
        dns_forwarding, "find_failure", lambda *_, transport="udp", **__: "timeout" * (transport == blocked)
    )

    with pytest.raises(DeadlineError):
        dns_forwarding.enable(mesh.context(), mesh.federation.primary)

    assert corefiles(mesh) == before
    assert mesh.clusters["aks"].find(SERVICE)


def test_working_eks_add_on_gets_commands_for_tcp(mesh: FakeFederation) -> None:
    before = enable_over_udp(mesh)
    found = mesh.clusters["eks"].find(dns.CONFIG)
    assert found
    found["metadata"]["managedFields"] = [{"manager": "eks", "operation": "Apply"}]
    mesh.clusters["eks"].put(found)

    assert enable(mesh) == {"aks": "", "eks": ""}

    assert "force_tcp" in notes(mesh)[-1]
    assert {read_corefile(mesh.clusters["eks"])} == before


def test_failure_with_kube_dns_names_cloud_dns(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].remove(dns.CONFIG)
    mesh.clusters["aks"].put({"kind": "ConfigMap", "metadata": {"name": "kube-dns", "namespace": "kube-system"}})

    with pytest.raises(DeadlineError) as raised:
        dns_forwarding.enable(mesh.context(), mesh.federation.primary)

    assert raised.value.hint.startswith("if the cluster uses Cloud DNS")


def test_service_has_selector_of_its_own(mesh: FakeFederation) -> None:
    # AKS's Deployment Safeguards refuse a selector that another Service has.
    primary = mesh.federation.primary
    ours = dns_forwarding.create_service(primary)["spec"]["selector"]
    charts = {"app": "consul", "component": "server", "release": "consul"}
    assert ours.items() < charts.items()
    assert ours != official_values.create_server_service(primary)["spec"]["selector"]


def test_working_zone_of_users_stays(mesh: FakeFederation) -> None:
    dns.install(mesh, COREFILE + USERS_BLOCK.format(dns.USERS_ADDRESS))

    enable(mesh)

    assert notes(mesh) == ["configmap/coredns already forwards names under .consul; nothing changed"] * 2
    assert mesh.clusters["aks"].find(SERVICE) is None


def test_broken_zone_of_users_is_an_error(mesh: FakeFederation) -> None:
    dns.install(mesh, COREFILE + USERS_BLOCK.format("10.9.9.9"))

    with pytest.raises(MeshkitError) as failed:
        enable(mesh)

    assert "already forwards the zone consul, but a pod can't resolve" in str(getattr(failed.value, "errors", ""))


def test_eks_add_on_needs_commands(mesh: FakeFederation) -> None:
    cluster = mesh.clusters["eks"]
    found = cluster.find(dns.CONFIG)
    assert found
    found["metadata"]["managedFields"] = [{"manager": "eks", "operation": "Apply"}]
    cluster.put(found)

    commands = enable(mesh)

    assert commands["aks"] == ""
    *_, values = shlex.split(commands["eks"], comments=True)
    assert "forward . 10.43.0.10" in values
    assert read_corefile(cluster) == COREFILE


def test_federate_enables_dns_on_request_and_keeps_it(mesh: FakeFederation) -> None:
    def run(*, wanted: bool) -> bool:
        context = mesh.context()
        context = replace(context, federation=replace(context.federation, dns=wanted))
        results = {result.name: result.changes for result in runner.run(context)}
        return bool(results["dns"])

    assert not run(wanted=False)
    assert run(wanted=True)
    assert not run(wanted=True)
    dns_forwarding.disable(mesh.context(), mesh.federation.secondaries[0])
    assert run(wanted=False)
    assert COREFILE not in corefiles(mesh)


def test_destroy_restores_the_configuration(mesh: FakeFederation) -> None:
    enable(mesh)

    teardown.destroy_federation(plans.for_removal(mesh.context()), mesh.federation.datacenters)

    assert corefiles(mesh) == {COREFILE}
