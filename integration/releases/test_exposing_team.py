"""Test the example Roles for a team whose release is exposed."""

from dataclasses import replace

import pytest
from expose.accounts import EXAMPLE, use_exposer

pytestmark = pytest.mark.lab


@pytest.mark.usefixtures("federated")
def test_both_examples_are_enough_for_exposed_release(shop):
    keys = {"expose": [{"service": "backend", "allowNamespaces": []}], "rollout": {"steps": []}}
    binding = ("create", "rolebinding", "deployer", "--role=deployer", f"--serviceaccount={shop.namespace}:exposer")
    for each in shop.lab.names:
        shop.lab.kubectl(each, "-n", shop.namespace, "apply", "-f", str(EXAMPLE.with_name("deployer.yaml")))
        shop.lab.kubectl(each, "-n", shop.namespace, *binding)
    with use_exposer(shop.lab, shop.namespace, shop.folder) as lab:
        team = replace(shop, lab=lab)
        try:
            assert "can't" not in team.deploy("v1", "--parallel=2", **keys) + team.deploy("v2", **keys)
            assert shop.read_versions() == ["v2", "v2"]
        finally:
            team.run("delete", "backend", "--yes")
