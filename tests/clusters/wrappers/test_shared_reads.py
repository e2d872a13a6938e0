"""Test when reads are shared, and that no wait or lease gets an old object."""

import random

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.kubernetes import create_namespace
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.wrappers import shared_reads

SHOP = Ref("Namespace", "shop")


@pytest.fixture
def world():
    return FakeFederation()


def test_threads_share_one_request_and_get_copies(world):
    world.clusters["aks"].apply(create_namespace("shop"))
    faults = world.clusters["aks"].faults
    kube = world.context().kube
    before = faults.calls
    with shared_reads.shared(world.clock):
        first, *others = call_each(kube["aks"].get, [SHOP] * 20)
        first["metadata"]["name"] = "changed"
        assert {each["metadata"]["name"] for each in (*others, kube["aks"].get(SHOP))} == {"shop"}
        assert kube["eks"].get(SHOP) is None
    assert faults.calls - before == 1


def test_result_expires_and_ends_with_its_block(world):
    kube = world.context().kube["aks"]
    with shared_reads.shared(world.clock):
        assert kube.get(SHOP) is None
        world.clusters["aks"].apply(create_namespace("shop"))
        assert kube.get(SHOP) is None
        world.clock.advance(shared_reads.MAX_AGE_S)
        assert kube.get(SHOP)["metadata"]["name"] == "shop"
    world.clusters["aks"].faults.unreachable = True
    with pytest.raises(UnreachableError):
        kube.get(SHOP)


def test_error_is_not_kept(world):
    kube = world.context().kube["aks"]
    with shared_reads.shared(world.clock):
        world.clusters["aks"].faults.unreachable = True
        with pytest.raises(UnreachableError):
            kube.version()
        world.clusters["aks"].faults.unreachable = False
        assert kube.version()


def test_wait_reads_again(world):
    context = world.context()
    with shared_reads.shared(world.clock):
        assert context.kube["aks"].get(SHOP) is None
        world.clusters["aks"].apply(create_namespace("shop"))
        context.wait("test", "aks", lambda: "" if context.kube["aks"].get(SHOP) else "missing", timeout_s=0)


@pytest.mark.parametrize("may_list_all", [True, False])
@pytest.mark.parametrize("seed", range(5))
def test_many_namespaces_get_their_own_objects_from_one_list(world, monkeypatch, seed, may_list_all):
    cluster = world.clusters["aks"]
    choices = random.Random(seed)
    namespaces = [f"team-{number}" for number in range(30)]
    for namespace in namespaces:
        cluster.apply(create_namespace(namespace))
        for name in choices.sample("abc", choices.randrange(4)):
            metadata = {"name": name, "namespace": namespace, "labels": {"app": choices.choice("xy")}}
            cluster.put({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata})
    list_objects = cluster.list

    def list_with_rights(kind, namespace="", **options):
        if not (namespace or may_list_all):
            raise ForbiddenError("forbidden at the cluster scope")
        return list_objects(kind, namespace, **options)

    monkeypatch.setattr(cluster, "list", list_with_rights)
    kube = world.context().kube["aks"]

    def read(namespace):
        return kube.get(Ref("NetworkPolicy", "a", namespace)), kube.list("NetworkPolicy", namespace, selector="app=x")

    expected = list(map(read, namespaces))
    before = cluster.faults.calls
    with shared_reads.shared(world.clock):
        assert call_each(read, namespaces) == expected
    requests = shared_reads.SINGLE_NAMESPACES + 1 if may_list_all else len(namespaces)
    assert cluster.faults.calls - before == 2 * requests
