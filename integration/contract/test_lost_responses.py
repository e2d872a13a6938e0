"""Test that a write to a real API server takes effect exactly once if its request or its response is lost."""

from datetime import datetime, timedelta

import pytest
from urllib3.exceptions import ProtocolError

from meshkit.base.errors import ConflictError, LostConnectionError
from meshkit.clusters.backends import api_server
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

BOTH = pytest.mark.parametrize("arrives", [True, False], ids=["lost response", "lost request"])


class Writer:
    """A client whose next write can be lost, and a ConfigMap."""

    def __init__(self, lab, namespace, monkeypatch):
        self.kube = KubeClient(lab.names[0], str(lab.kubeconfig))
        self.ref = Ref("ConfigMap", "one", namespace)
        self._monkeypatch = monkeypatch

    def create(self, value):
        metadata = {"name": self.ref.name, "namespace": self.ref.namespace}
        return self.kube.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"by": value}})

    def lose_next(self, *, arrives, meanwhile=lambda: None):
        send = api_server.send_request

        def lose(*arguments):
            self._monkeypatch.setattr(api_server, "send_request", send)
            if arrives:
                send(*arguments).read()
            meanwhile()
            raise ProtocolError("Connection aborted.", ConnectionResetError())

        self._monkeypatch.setattr(api_server, "send_request", lose)

    def read(self):
        found = self.kube.get(self.ref)
        return found and found["data"]["by"]


@pytest.fixture
def writer(lab, namespace, monkeypatch):
    return Writer(lab, namespace(lab.names[0]), monkeypatch)


def change(found, value):
    return {"metadata": {"resourceVersion": found["metadata"]["resourceVersion"]}, "data": {"by": value}}


@BOTH
def test_create_succeeds(writer, arrives):
    writer.lose_next(arrives=arrives)
    assert writer.create("me")["metadata"]["uid"] == writer.kube.get(writer.ref)["metadata"]["uid"]


def test_create_reports_object_of_another_writer(writer):
    writer.lose_next(arrives=False, meanwhile=lambda: writer.create("other"))
    with pytest.raises(ConflictError):
        writer.create("me")
    assert writer.read() == "other"


@BOTH
def test_patch_of_one_version_succeeds(writer, arrives):
    found = writer.create("nobody")
    writer.lose_next(arrives=arrives)
    assert writer.kube.patch(writer.ref, change(found, "me"))["data"] == {"by": "me"}
    assert writer.read() == "me"


def test_patch_of_one_version_keeps_change_of_another_writer(writer):
    found = writer.create("nobody")
    writer.lose_next(arrives=False, meanwhile=lambda: writer.kube.patch(writer.ref, change(found, "other")))
    with pytest.raises(ConflictError):
        writer.kube.patch(writer.ref, change(found, "me"))
    assert writer.read() == "other"


@BOTH
def test_delete_succeeds(writer, arrives):
    created = datetime.fromisoformat(writer.create("me")["metadata"]["creationTimestamp"])
    wait_until(lambda: writer.kube.clock() >= created + timedelta(seconds=3), 30, "an object that is clearly older")
    writer.lose_next(arrives=arrives)
    assert writer.kube.delete(writer.ref)
    assert writer.read() is None


def test_delete_keeps_recreated_object(writer):
    writer.create("me")
    writer.lose_next(arrives=True, meanwhile=lambda: writer.create("controller"))
    with pytest.raises(LostConnectionError):
        writer.kube.delete(writer.ref)
    assert writer.read() == "controller"
