"""Test writing intentions as custom resources, with the official chart."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.controller import FakeController
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.kubernetes import get_condition
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import entry_store, user_intentions
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.charts.official import entry_resources

KIND = "ServiceIntentions"
ALLOW = Intention("web", "api", "allow")
DENY = Intention("web", "api", "deny")
OTHER = Intention("batch", "api", "allow")
OURS = Ref(KIND, "meshkit-api", "consul")


@pytest.fixture
def controller(mesh: FakeFederation) -> FakeController:
    """Return a slow controller, so that an old condition is visible after a change."""
    return mesh.control(lag=3)


@pytest.fixture
def cluster(mesh: FakeFederation, controller: FakeController) -> FakeCluster:
    """Return the primary's cluster with a running controller."""
    del controller
    return mesh.clusters["aks"]


def create_user_resource(
    *sources: dict[str, Any], name: str = "shop", namespace: str = "default", **metadata: Any
) -> dict[str, Any]:
    """Return a ServiceIntentions resource for the service ``api`` that a user created."""
    spec = {"destination": {"name": "api"}, "sources": list(sources) or [{"name": "batch", "action": "allow"}]}
    meta = {"name": name, "namespace": namespace, **metadata}
    return {"apiVersion": entry_resources.API_VERSION, "kind": KIND, "metadata": meta, "spec": spec}


def read_entry(mesh: FakeFederation, name: str = "api") -> dict[str, Any]:
    """Return the entry from Consul."""
    return dict(mesh.wan.store("aks").entries["service-intentions", name])


def write_through_api(mesh: FakeFederation, *, meta: dict[str, str] | None = None, **source: Any) -> None:
    """Write an entry for ``api`` through Consul's API."""
    said = {"Name": "batch", "Action": "allow"} | source
    mesh.wan.store("aks").put({"Kind": "service-intentions", "Name": "api", "Sources": [said], "Meta": meta or {}})


def test_write_creates_resource(mesh: FakeFederation, cluster: FakeCluster) -> None:
    assert user_intentions.write(mesh.context(), ALLOW) is True
    made = cluster.find(OURS)
    assert made
    assert made["metadata"]["labels"] == {"app.kubernetes.io/managed-by": "meshkit"}
    assert made["spec"] == {"destination": {"name": "api"}, "sources": [{"name": "web", "action": "allow"}]}
    assert read_entry(mesh)["Meta"][entry_resources.DATACENTER] == "aks"
    assert user_intentions.list_intentions(mesh.context()) == (ALLOW,)
    assert user_intentions.write(mesh.context(), ALLOW) is False


def test_rewrite_waits_for_change(mesh: FakeFederation, cluster: FakeCluster) -> None:
    user_intentions.write(mesh.context(), ALLOW)
    entries = chart_choice.create_entry_store(mesh.context())
    entry_store.rewrite(entries, lambda _, entry: config_entries.with_intention(entry, DENY), ["api"])
    assert [source["Action"] for source in read_entry(mesh)["Sources"]] == ["deny"]
    assert get_condition(cluster.find(OURS) or {}, "Synced")["status"] == "True"


def test_remove_deletes_resource_with_last_source(mesh: FakeFederation, cluster: FakeCluster) -> None:
    for wanted in (ALLOW, OTHER):
        user_intentions.write(mesh.context(), wanted)
    assert user_intentions.remove(mesh.context(), "web", "api") is True
    assert user_intentions.list_intentions(mesh.context()) == (OTHER,)
    assert user_intentions.remove(mesh.context(), "batch", "api") is True
    assert cluster.find(OURS) is None
    assert user_intentions.list_intentions(mesh.context()) == ()


def test_write_changes_resource_of_user(mesh: FakeFederation, cluster: FakeCluster) -> None:
    permitted = {"name": "batch", "permissions": [{"action": "allow", "http": {"pathPrefix": "/"}}]}
    cluster.put(create_user_resource(permitted, labels={"team": "shop"}))
    assert user_intentions.write(mesh.context(), ALLOW) is True
    found = cluster.find(Ref(KIND, "shop", "default"))
    assert found
    assert found["spec"]["sources"] == [permitted, {"name": "web", "action": "allow"}]
    assert found["metadata"]["labels"] == {"team": "shop"}
    assert cluster.find(OURS) is None
    user_intentions.remove(mesh.context(), "web", "api")
    assert (cluster.find(Ref(KIND, "shop", "default")) or {})["spec"]["sources"] == [permitted]


def test_write_keeps_http_permissions(mesh: FakeFederation, cluster: FakeCluster) -> None:
    permitted = {"name": "web", "permissions": [{"action": "allow", "http": {"pathPrefix": "/"}}]}
    cluster.put(create_user_resource(permitted))
    with pytest.raises(MeshkitError, match="the intention from web to api, because it has HTTP permissions") as raised:
        user_intentions.write(mesh.context(), ALLOW)
    assert raised.value.hint.endswith(" get serviceintentions -A")


def test_write_uses_api_for_entry_from_api(mesh: FakeFederation, cluster: FakeCluster) -> None:
    # If meshkit created a resource, later writes through Consul's API would fail.
    write_through_api(mesh, meta={"team": "shop"})
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert cluster.every(KIND) == []
    assert read_entry(mesh)["Meta"] == {"team": "shop"}
    assert set(user_intentions.list_intentions(mesh.context())) == {ALLOW, OTHER}
    assert user_intentions.remove(mesh.context(), "web", "api") is True
    assert user_intentions.remove(mesh.context(), "batch", "api") is True
    assert user_intentions.list_intentions(mesh.context()) == ()


@pytest.mark.parametrize(
    "meta",
    [
        pytest.param({"owner": "meshkit"}, id="meshkit with the light chart"),
        pytest.param({entry_resources.DATACENTER: "gone"}, id="removed datacenter"),
    ],
)
def test_write_takes_over_unmanaged_entry(mesh: FakeFederation, cluster: FakeCluster, meta: dict[str, str]) -> None:
    write_through_api(mesh, meta=meta, Description="d")
    assert user_intentions.write(mesh.context(), ALLOW) is True
    found = cluster.find(OURS)
    assert found
    assert entry_resources.MIGRATE not in found["metadata"].get("annotations", {})
    assert found["spec"]["sources"] == [
        {"name": "batch", "action": "allow", "description": "d"},
        {"name": "web", "action": "allow"},
    ]
    assert read_entry(mesh)["Meta"][entry_resources.DATACENTER] == "aks"
    assert set(user_intentions.list_intentions(mesh.context())) == {ALLOW, OTHER}


def test_write_uses_api_for_entry_that_resource_cannot_express(mesh: FakeFederation, cluster: FakeCluster) -> None:
    write_through_api(mesh, meta={"owner": "meshkit"})
    mesh.wan.store("aks").entries["service-intentions", "api"]["Partition"] = "other"
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert cluster.every(KIND) == []
    assert read_entry(mesh)["Partition"] == "other"


def test_write_creates_missing_resource_of_controller_entry(mesh: FakeFederation, cluster: FakeCluster) -> None:
    write_through_api(mesh, meta={entry_resources.DATACENTER: "aks"})
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert cluster.find(OURS)
    assert set(user_intentions.list_intentions(mesh.context())) == {ALLOW, OTHER}


def test_entry_of_another_datacenter_is_an_error(mesh: FakeFederation, cluster: FakeCluster) -> None:
    write_through_api(mesh, meta={entry_resources.DATACENTER: "eks"})
    for act in (
        lambda: user_intentions.write(mesh.context(), ALLOW),
        lambda: user_intentions.remove(mesh.context(), "batch", "api"),
    ):
        with pytest.raises(
            MeshkitError, match="a custom resource in datacenter eks manages the intentions to api"
        ) as raised:
            act()
        assert raised.value.hint == "change that ServiceIntentions resource, or create it in aks instead"
    assert cluster.every(KIND) == []


def test_unmanaged_entry_with_resource_is_an_error(mesh: FakeFederation, cluster: FakeCluster) -> None:
    write_through_api(mesh)
    cluster.put(create_user_resource())
    with pytest.raises(
        MeshkitError, match="Consul did not apply ServiceIntentions shop: ExternallyManagedConfig"
    ) as raised:
        user_intentions.write(mesh.context(), ALLOW)
    assert (
        raised.value.hint
        == "delete either the config entry that was written through Consul's API, or the serviceintentions shop"
    )
    assert raised.value.detail == "config entry already exists in Consul"


def test_remove_deletes_resource_and_unmanaged_entry(mesh: FakeFederation, cluster: FakeCluster) -> None:
    write_through_api(mesh)
    cluster.put(create_user_resource())
    assert user_intentions.remove(mesh.context(), "batch", "api") is True
    assert cluster.every(KIND) == []
    assert user_intentions.list_intentions(mesh.context()) == ()


def test_write_removes_annotation_of_failed_migration(mesh: FakeFederation, cluster: FakeCluster) -> None:
    write_through_api(mesh, meta={entry_resources.DATACENTER: "aks"}, Action="deny")
    cluster.put(create_user_resource(annotations={entry_resources.MIGRATE: "true"}))
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert set(user_intentions.list_intentions(mesh.context())) == {ALLOW, OTHER}


def test_write_keeps_concurrent_change(
    mesh: FakeFederation, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    user_intentions.write(mesh.context(), ALLOW)
    plain, waiting = cluster.patch, [Intention("third", "api", "deny")]

    def patch(*args: Any, **options: Any) -> Any:
        if waiting:
            user_intentions.write(mesh.context(), waiting.pop())
        return plain(*args, **options)

    monkeypatch.setattr(cluster, "patch", patch)
    assert user_intentions.write(mesh.context(), OTHER) is True
    assert set(user_intentions.list_intentions(mesh.context())) == {ALLOW, OTHER, Intention("third", "api", "deny")}


@pytest.mark.parametrize("name", ["meshkit-api", "theirs"])
def test_write_changes_concurrently_created_resource(
    mesh: FakeFederation, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    plain, waiting = cluster.create, [create_user_resource(name=name, namespace="consul")]

    def create(manifest: dict[str, Any]) -> Any:
        if waiting:
            cluster.put(waiting.pop())
        return plain(manifest)

    monkeypatch.setattr(cluster, "create", create)
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert set(user_intentions.list_intentions(mesh.context())) == {ALLOW, OTHER}
    assert [found["metadata"]["name"] for found in cluster.every(KIND)] == [name]


def test_write_waits_for_deletion(mesh: FakeFederation, cluster: FakeCluster) -> None:
    user_intentions.write(mesh.context(), OTHER)
    cluster.delete(OURS)
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert user_intentions.list_intentions(mesh.context()) == (ALLOW,)


def test_resource_for_another_destination_is_an_error(mesh: FakeFederation, cluster: FakeCluster) -> None:
    taken = create_user_resource(name="meshkit-api", namespace="consul")
    taken["spec"]["destination"]["name"] = "cart"
    cluster.put(taken)
    with pytest.raises(
        MeshkitError, match="ServiceIntentions meshkit-api already exists for another destination"
    ) as raised:
        user_intentions.write(mesh.context(), ALLOW)
    assert raised.value.hint.endswith(" -n consul get serviceintentions meshkit-api -o yaml")
    assert (cluster.find(OURS) or {})["spec"] == taken["spec"]


def test_timeout_error_contains_message_from_consul(mesh: FakeFederation, controller: FakeController) -> None:
    controller.fails_with = "writing config entry to consul: Unexpected response code: 500"
    with pytest.raises(DeadlineError, match=r"not synced yet: ConsulAgentError writing config entry.*500") as raised:
        user_intentions.write(mesh.context(), ALLOW)
    assert raised.value.hint == "check that Consul is healthy in aks: meshkit check"


def test_failing_webhook_is_an_error(mesh: FakeFederation, controller: FakeController) -> None:
    user_intentions.write(mesh.context(), ALLOW)
    controller.stop()
    for wanted in (DENY, Intention("web", "cart", "allow")):
        with pytest.raises(MeshkitError, match="aks: the webhook of Consul's injector does not respond") as raised:
            user_intentions.write(mesh.context(), wanted)
        assert "get pods -l app=consul,component=connect-injector" in raised.value.hint
        assert "no endpoints available" in raised.value.detail


def test_write_waits_for_restarting_webhook(mesh: FakeFederation, controller: FakeController) -> None:
    controller.stop()
    mesh.clock.at(mesh.clock.slept_s + 5, controller.start)
    assert user_intentions.write(mesh.context(), ALLOW) is True
    assert user_intentions.list_intentions(mesh.context()) == (ALLOW,)


def test_missing_crd_is_an_error(mesh: FakeFederation, cluster: FakeCluster) -> None:
    cluster.remove(Ref("CustomResourceDefinition", entry_resources.INTENTIONS_CRD))
    with pytest.raises(MeshkitError, match="aks: the cluster has no Consul CRDs") as raised:
        user_intentions.write(mesh.context(), ALLOW)
    assert raised.value.hint == "create the CRDs again: meshkit federate"
