"""Test adding a third datacenter, removing it, and removing it after its cluster is lost."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator
from functools import partial

import pytest
from bystander import watch
from federation.mesh import Mesh, wait_for, writes
from lab_clusters import STRICT

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.usefixtures("bystander")]


@pytest.fixture(scope="module")
def joined(federated: Mesh, third: str) -> Iterator[Mesh]:
    """Add a third datacenter to the federation. Remove the datacenter after the tests."""
    federated.meshkit("federate", federated.names[0], third)
    yield federated
    if third in datacenters(federated):
        federated.meshkit("leave", third, "--skip", third, "--yes", "--keep-secrets")


@pytest.fixture
def member(joined: Mesh, third: str) -> str:
    """Return the third datacenter's name. If an earlier test removed the datacenter, add it again."""
    joined.meshkit("lab", "up", third, *STRICT)
    if third not in datacenters(joined):
        joined.meshkit("federate", joined.names[0], third)
    return third


def test_third_datacenter_joins(joined: Mesh, member: str) -> None:
    """The federation has three datacenters and six healthy links.

    Requests from and to the new datacenter succeed, and the primary stays the same.
    """
    joined.wait_until_healthy()
    status = joined.status()
    assert [dc["name"] for dc in status["datacenters"] if dc["primary"]] == [joined.names[0]]
    assert len(status["links"]) == 6

    def passes(source: str, target: str) -> bool:
        return joined.request(source, target) == target

    for source, target in ((joined.names[1], member), (member, joined.names[1])):
        joined.meshkit("allow", f"mesh-probe-{source}", f"mesh-probe-{target}")
        wait_for(partial(passes, source, target), f"a request from {source} to {target}")
        joined.meshkit("intentions", "delete", f"mesh-probe-{source}", f"mesh-probe-{target}")


def test_unnamed_datacenter_stays(joined: Mesh, member: str) -> None:
    """A run that names only two of three datacenters changes nothing, and reports that the third datacenter stays."""
    done = joined.meshkit("federate", *joined.names, "--output", "json")
    assert writes(json.loads(done.stdout)) == []
    assert f"{member}: not named in this command; stays in the federation" in done.stderr


def test_leave_removes_datacenter(joined: Mesh, member: str) -> None:
    """The removed cluster contains no objects of the federation, and the other datacenters no longer list it."""
    before = joined.identity()
    leave = ("leave", member, "--yes", "--keep-secrets")
    with watch(joined.lab, [member]):
        joined.stop_at("uninstalling Helm release consul", signal.SIGKILL, *leave)
        joined.meshkit(*leave)

    assert joined.identity() == before
    assert "namespace/consul" not in joined.lab.kubectl(member, "get", "namespaces", "-o", "name").split()
    assert joined.lab.kubectl(member, "get", "persistentvolumes", "-o", "name") == ""
    assert datacenters(joined) == list(joined.names)
    joined.wait_for_checks()
    assert member not in joined.kubectl(joined.names[0], "exec", "consul-server-0", "--", *WAN_MEMBERS)


def test_unreachable_datacenter_can_be_removed(joined: Mesh, member: str) -> None:
    """With ``--unreachable``, ``meshkit leave`` removes the datacenter and replaces the secrets.

    Without this option, the command fails and changes nothing.
    """
    joined.meshkit("lab", "down", member)
    refused = joined.meshkit("leave", member, "--yes", check=False)
    assert refused.returncode in (1, 2, 3)
    assert datacenters(joined) == [*joined.names, member]

    before = joined.identity()
    joined.meshkit("leave", member, "--skip", member, "--yes")

    assert not joined.identity().items() & before.items()
    assert datacenters(joined) == list(joined.names)
    joined.wait_for_checks()


CONSUL = "CONSUL_HTTP_ADDR=https://127.0.0.1:8501 CONSUL_CACERT=/consul/tls/ca/ca.crt"
WAN_MEMBERS = ("sh", "-c", f"{CONSUL} CONSUL_HTTP_TOKEN_FILE=/secrets/agent/value consul members -wan")


def datacenters(mesh: Mesh) -> list[str]:
    """Return the names of the datacenters in the state directory."""
    described = json.loads((mesh.folder / "federation.json").read_text())
    return [dc["name"] for dc in described["datacenters"]]
