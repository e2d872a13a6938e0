"""Create sessions of fake clusters without a federation."""

from fakes.clock import FakeClock
from fakes.kube import FakeCluster
from meshkit.base.events import ignore
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import Session


def create_session(names, observe=ignore, **settings):
    clock = FakeClock()
    clusters, kube = (
        tuple(PlainCluster(name, name, "shop") for name in names),
        {name: FakeCluster(name, clock) for name in names},
    )
    return Session(clusters=clusters, kube=kube, helm={}.get, clock=clock, observe=observe, timeout_s=60, **settings)
