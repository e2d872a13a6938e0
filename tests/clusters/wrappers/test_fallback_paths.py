"""Test when clients use the observer. integration/observer tests the real one."""

import json
from unittest.mock import Mock

import pytest

from fakes.clock import FakeClock
from meshkit.base.denials import ObserverError
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.model.observer_protocol import NAMESPACE, REFUSED, VERSION
from meshkit.clusters.backends.observer_client import ObserverClient
from meshkit.clusters.wrappers.fallback_paths import ObservedKube

REFUSAL = ForbiddenError('cannot get resource "pods/portforward"')


class Cluster:
    """A cluster as the on-call role sees it. ``versions`` has each observer's version, or None if it is silent."""

    context = "aks"

    def __init__(self, **versions):
        self.versions = versions
        self.lines = [{"status": 200, "headers": {}, "took_s": 0}, {"text": "pa"}, {"text": "ge"}]
        self.request_token = Mock(return_value="token-for-the-observer")
        self.can = Mock(return_value=True)
        self.time = FakeClock()
        self._wrapped = ObservedKube(self, ObserverClient(lambda: self, self.time))

    def list(self, *_, **__):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        return [{"metadata": {"name": name}, "status": status} for name in self.versions]

    def pod_get(self, pod, namespace, _port, path):
        if namespace != NAMESPACE:
            raise REFUSAL
        if self.versions.get(pod) is None:
            raise UnreachableError("timed out")
        return 200, str(self.versions[pod]) if path == "/version" else "\n".join(map(json.dumps, self.lines))

    def read(self):
        return self._wrapped.pod_get("meshkit-proxy-1", "shop", 9100, "/status")


def test_administrator_sends_no_further_request():
    inner = Mock()
    ObservedKube(inner, ObserverClient(lambda: inner, FakeClock())).pod_get("meshkit-proxy-1", "shop", 9100)
    assert len(inner.mock_calls) == 1


def test_session_renews_token_before_it_expires():
    cluster = Cluster(first=VERSION)
    cluster.read()
    cluster.read()
    assert cluster.request_token.call_count == 1
    cluster.time.sleep(540)
    cluster.read()
    assert cluster.request_token.call_count == 2


def test_session_changes_to_observer_that_responds():
    cluster = Cluster(first=VERSION, second=VERSION)
    cluster.read()
    cluster.versions["first"] = None
    assert cluster.read() == (200, "page")


@pytest.mark.parametrize(
    ("versions", "words"), [({}, "no ready pod"), ({"first": None}, "doesn't respond"), ({"first": 0}, "is older")]
)
def test_broken_observer_is_not_blamed_on_the_mesh(versions, words):
    with pytest.raises(ObserverError, match=words):
        Cluster(**versions).read()


def test_page_outside_of_role_names_missing_permission():
    cluster = Cluster(first=VERSION)
    cluster.lines = [{"failure": REFUSED, "reason": ""}]
    with pytest.raises(ForbiddenError, match="pods/portforward"):
        cluster.read()


def test_user_without_role_gets_missing_permission():
    cluster = Cluster()
    cluster.can.return_value = False
    with pytest.raises(ForbiddenError, match="pods/portforward"):
        cluster.read()
