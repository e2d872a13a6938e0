"""Test leases in plain clusters."""

import pytest

from fakes.fleet import create_session
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.lease import Lease


@pytest.fixture
def leases():
    """Yield a session, the lease of a run that holds it, and the lease of another run."""
    session = create_session("a")
    first, second = (Lease(session, session.clusters[0], "web", "release web") for _ in range(2))
    first.require()
    yield session, first, second
    first.release()
    second.release()


def test_other_run_reads_at_once_and_writes_after_release(leases):
    session, first, second = leases
    kube, ref = second.guard_session(session).kube["a"], Ref("ConfigMap", "settings", "shop")
    assert kube.get(ref) is None
    with pytest.raises(MeshkitError, match="has been changing"):
        kube.delete(ref)
    first.release()
    assert kube.delete(ref) is False
