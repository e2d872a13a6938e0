"""Let the keeper of the shared federation repair the catalog without a command."""

import pytest
from federation.mesh import wait_for
from unattended.test_addresses import call_consul, read_entry

from meshkit.mesh.consul.consul_names import GATEWAY

pytestmark = pytest.mark.lab


def test_keeper_repairs_entry_of_gateway(federated):
    name = federated.names[1]
    entry = read_entry(federated, name)
    addresses = entry["TaggedAddresses"]
    assert "lan" in addresses
    # No connection uses the tagged LAN address, so later modules still find a healthy federation.
    damaged = entry | {"TaggedAddresses": {"wan": addresses["wan"]}}
    registration = {"Node": GATEWAY, "SkipNodeUpdate": True, "Service": damaged}
    assert call_consul(federated, name, "PUT", "/v1/catalog/register", registration) is True

    def is_repaired():
        found = read_entry(federated, name)
        return found["ModifyIndex"] > entry["ModifyIndex"] and found["TaggedAddresses"] == addresses

    wait_for(is_repaired, "the repaired entry")
