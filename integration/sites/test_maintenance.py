"""Rotate, promote and recover a federation, while its site gets no command and no new file."""

import pytest
from lab_clusters import STRICT
from sites.warehouse import Warehouse

from meshkit.services.sites.pod.site_contract import JUNCTION_SELECTOR

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def warehouse(unfederated, federated):  # noqa: ARG001 - the module needs a federation of its own
    with Warehouse(federated) as made:
        made.install()
        made.connect()
        yield made


def test_site_that_has_missed_all_rotations_works(warehouse):
    warehouse.site.stop()
    warehouse.lab.meshkit("rotate", "certificates", "gossip-key", "tokens", "ca", "mesh-ca", "--yes")
    warehouse.site.start()
    warehouse.wait_for_calls()


def test_site_returns_after_restarts_of_the_hub(warehouse):
    """This follows the rotations, because WAN gossip can need minutes to recover from a killed gateway."""
    for namespace, selector in (("meshkit-sites", JUNCTION_SELECTOR), ("consul", "component=mesh-gateway")):
        warehouse.lab.kubectl(warehouse.eks, "-n", namespace, "delete", "pods", "-l", selector, "--grace-period=1")
    warehouse.wait_for_calls()
    warehouse.mesh.wait_until_healthy()


def test_recovered_hub_keeps_its_site(warehouse, monkeypatch):
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "an example passphrase")
    lab = warehouse.lab
    backup = warehouse.folder / "backup"
    lab.meshkit("backup", str(backup))
    lab.meshkit("lab", "down", warehouse.eks)
    lab.meshkit("lab", "up", *lab.names, *STRICT)
    warehouse.install_api()
    lab.meshkit("recover", warehouse.eks, "--backup", str(backup), "--context", warehouse.eks, "--yes")
    warehouse.wait_for_calls()


def test_promotion_keeps_the_site(warehouse):
    warehouse.lab.meshkit("promote", warehouse.eks, "--yes")
    warehouse.wait_for_calls()
    warehouse.lab.meshkit("promote", warehouse.aks, "--yes")


def test_leaving_hub_names_and_removes_its_site(warehouse):
    done = warehouse.lab.meshkit("leave", warehouse.eks, "--yes", "--keep-secrets")
    assert "these sites lose their hub" in done.stderr
    assert (warehouse.list_sites(), warehouse.call_api()) == ({}, "")
    assert not warehouse.lab.kubectl(warehouse.eks, "get", "namespace", "meshkit-sites", "--ignore-not-found")
