"""Test when reads are shared, and that no wait or lease gets an old object."""

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import create_namespace
from meshkit.clusters.backends.base.kube import Ref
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
