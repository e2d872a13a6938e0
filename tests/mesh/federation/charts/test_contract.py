"""Test the rules that both implementations of a Consul chart must keep.

The real Helm renders the light chart, and the stand-in for the official one.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from charts.rendering import ADDRESSES
from fakes.federation import FakeFederation, described, officially
from linux_only import find_lab_tool
from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.changes import InstalledVersion
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.mesh.consul import config_entries, consul_names
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import datacenter_values, entry_store, mesh_components, mesh_manifests, runner
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.chart_description import read_chart
from meshkit.mesh.federation.charts.chart_interface import ConsulChart
from meshkit.mesh.federation.state_files import TOKEN_NAMES, FederationSecrets
from meshkit.mesh.federation.upgrade import upgrade_plan
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey, Token

FEDERATIONS = {"light": described(), "official": officially(described())}
SECRETS = FederationSecrets(GossipKey.create(), {name: Token.create() for name in TOKEN_NAMES})


@pytest.fixture(scope="module", params=FEDERATIONS)
def federation(request: pytest.FixtureRequest) -> Federation:
    return FEDERATIONS[request.param]


@pytest.fixture(scope="module")
def chart(federation: Federation) -> ConsulChart:
    return get_chart(federation)


@pytest.fixture(scope="module", params=["primary", "secondary"])
def datacenter(request: pytest.FixtureRequest, federation: Federation) -> Datacenter:
    return federation.primary if request.param == "primary" else federation.secondaries[0]


@pytest.fixture(scope="module")
def values(chart: ConsulChart, federation: Federation, datacenter: Datacenter) -> dict[str, Any]:
    return chart.values.create_values(federation, datacenter, ADDRESSES)


@pytest.fixture(scope="module")
def rendered(chart: ConsulChart, federation: Federation, values: dict[str, Any]) -> list[Manifest]:
    helm = HelmClient("eks", executable=str(find_lab_tool("helm")))
    return list(helm.template(consul_names.CONSUL_RELEASE, "consul", chart.source.get_path(federation), values))


@pytest.fixture
def installed(world: FakeFederation, federation: Federation) -> FakeFederation:
    world.federation = federation
    runner.run(world.context())
    return world


def find_secret_names(value: Any) -> Iterator[str]:
    """Yield the Secrets to which Helm values refer."""
    if isinstance(value, dict):
        if "secretName" in value:
            yield value["secretName"]
        for inner in value.values():
            yield from find_secret_names(inner)


def list_names(rendered: list[Manifest], *kinds: str) -> set[str]:
    return {each["metadata"]["name"] for each in rendered if each["kind"] in kinds}


def test_source_has_chart_of_federation(chart, federation, tmp_path):
    assert read_chart(str(chart.source.get_path(federation)), tmp_path).kind == federation.chart
    assert chart.source.find_download(federation) is None


def test_workloads_are_rendered_and_select_their_pods(chart, rendered):
    *own, last = chart.pods.workloads
    assert last is mesh_components.PROBES
    found = {(each["kind"], each["metadata"]["name"]): each for each in rendered}
    for workload in own:
        labels = found[workload.kind, workload.name]["spec"]["template"]["metadata"]["labels"]
        assert set(workload.selector.split(",")) <= {f"{key}={value}" for key, value in labels.items()}
    assert list_names(rendered, "StatefulSet", "Deployment") == {workload.name for workload in own}


def test_all_workloads_restart_for_tokens(chart):
    assert sorted(chart.pods.restarted_for_tokens, key=chart.pods.workloads.index) == list(chart.pods.workloads)


def test_capabilities_match_rendering(chart, rendered):
    assert chart.has_jobs == bool(list_names(rendered, "Job"))
    assert bool(chart.pods.admitting) == bool(list_names(rendered, "MutatingWebhookConfiguration"))
    assert chart.gateways.pods_service in {"", *list_names(rendered, "Service")}


def test_server_api_comes_from_chart_or_from_meshkit(chart, datacenter, rendered):
    services = [*rendered, *chart.values.create_objects(datacenter, lambda _: None)]
    found = [
        each for each in services if (each["kind"], each["metadata"]["name"]) == ("Service", consul_names.SERVER_API)
    ]
    assert len(found) == 1


def test_cluster_gets_exactly_the_secrets_that_values_name(chart, federation, datacenter, values):
    created = mesh_manifests.create_secrets(datacenter, "CA", ("C", PrivateKey("K")), SECRETS, chart.tokens)
    named = {*find_secret_names(values), *find_secret_names(datacenter_values.probe_values(federation, datacenter, ""))}
    assert {secret["metadata"]["name"] for secret in created} == named


def test_only_primary_gets_management_token(chart):
    assert "bootstrap" in chart.tokens.primary
    assert "bootstrap" not in chart.tokens.secondary


def test_written_tokens_have_secrets_and_policies(chart):
    specs = chart.tokens.create_specs(["aks", "eks"])
    assert {spec.name for spec in specs} == set(chart.tokens.written) <= chart.tokens.names
    assert {policy for spec in specs for policy in spec.policies} == set(chart.tokens.policies)


def test_replication_token_is_created_by_meshkit_or_by_chart(chart, federation):
    primary = chart.values.create_values(federation, federation.primary, ADDRESSES)
    assert chart.tokens.replicates_at_once == bool(get_value(primary, "global.acls.createReplicationToken"))


def test_placed_parts_stay_on_linux(chart, values):
    assert {get_value(values, f"{part}.nodeSelector") for part in chart.pods.placed_parts} == {
        "kubernetes.io/os: linux"
    }


def test_counted_pods_have_requests_and_replicas(chart, federation):
    datacenter = replace(federation.primary, servers=3, gateways=2)
    counts = chart.values.count_pods(datacenter)
    values = chart.values.create_values(federation, datacenter, ADDRESSES)
    assert counts == {part: get_value(values, f"{part}.replicas") or 1 for part in chart.pods.requests}
    assert set(chart.pods.spread_parts) <= set(counts) <= set(chart.pods.placed_parts)


def test_user_values_win_and_stay_unchanged(chart, federation):
    theirs = {"server": {"nodeSelector": "pool: consul"}, "meshGateway": {"replicas": 7}}
    datacenter = replace(federation.primary, values=copy.deepcopy(theirs))
    values = chart.values.create_values(federation, datacenter, ADDRESSES)
    assert (values["server"]["nodeSelector"], values["meshGateway"]["replicas"]) == ("pool: consul", 7)
    assert datacenter.values == theirs


def test_completed_settings_are_stable(chart, world, federation):
    world.federation = federation
    world.federation = chart.complete_settings(world.context())
    assert chart.complete_settings(world.context()) == world.federation


def test_upgrade_changes_consul_version(chart, world, federation):
    world.federation = federation = replace(federation, chart_path="")
    with pytest.raises(UsageError):
        chart.upgrades.resolve_target(world.context(), consul="", chart="", path="")
    target = chart.upgrades.resolve_target(world.context(), consul="2.0.3", chart="", path="")
    assert bool(target.chart) == chart.selects_consul
    moved = tuple(upgrade_plan.apply_target(federation, dc, target) for dc in federation.datacenters)
    upgraded = chart.upgrades.complete(replace(federation, datacenters=moved), target)
    assert {chart.values.get_consul_version(upgraded, dc) for dc in upgraded.datacenters} == {"2.0.3"}
    running = InstalledVersion("2.0.3", upgraded.chart_version, 2)
    assert chart.upgrades.get_installed_target(upgraded, upgraded.primary, running) == target


def test_store_writes_entry_to_consul(chart, installed):
    context = installed.context()
    wanted = Intention("web", "api", "allow")
    store = chart.config_entries.create_store(context)
    assert entry_store.rewrite(store, lambda _, entry: config_entries.with_intention(entry, wanted), ["api"])
    assert wanted in config_entries.intentions(context.consul("aks").config_entries(config_entries.INTENTIONS))


def test_installed_chart_needs_no_repair(chart, installed):
    context = installed.context()
    primary = context.federation.primary
    assert chart.webhook.plan(context) == ()
    assert chart.network_test.plan(context) == ()
    assert not chart.preflight.find_stale(context, context.clusters).deletions
    assert not chart.gateways.registration.list_abandoned(context, primary)


def test_gateways_and_probes_restart_in_restore(chart, installed):
    context = installed.context()
    clients = list(chart.installation.list_clients(context, context.federation.primary))
    assert chart.pods.reload_ca == (not clients)
    restarted = [*clients, *chart.pods.restarted_after_restore]
    assert [restarted.count(each) for each in (mesh_components.GATEWAYS, mesh_components.PROBES)] == [1, 1]
    assert all(context.kube["aks"].get(Ref(each.kind, each.name, "consul")) for each in restarted)
