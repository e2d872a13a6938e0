"""Test the errors for a user's values of the probe's chart, with the real Helm."""

import pytest

from charts.rendering import ARCHIVE, CHARTS, KEEPER_ARCHIVE
from linux_only import find_lab_tool
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.mesh.federation.datacenter_values import probe_values
from meshkit.mesh.federation.preflight.chart_checks import create_chart_error


@pytest.mark.parametrize(
    ("keeper", "named"),
    [
        (False, "boolean"),
        (None, "keeper"),
        ({"enable": False}, "enable"),
        ({"enabled": "no"}, "string"),
        ({"enabled": None}, "enabled"),
        ({"gateway": None}, "gateway"),
    ],
)
def test_invalid_value_names_its_place_in_mesh_yaml(keeper, named):
    datacenter = Datacenter("aks", "aks", primary=True, probe={"keeper": keeper})
    values = probe_values(Federation("mesh", (datacenter,)), datacenter, ARCHIVE, KEEPER_ARCHIVE)
    helm = HelmClient("aks", executable=str(find_lab_tool("helm")))
    with pytest.raises(MeshkitError) as raised:
        helm.template("mesh-probe", "consul", CHARTS / "mesh-probe", values)
    error = create_chart_error(datacenter, raised.value, "mesh-probe")
    assert named in error.text
    assert error.hint == "correct datacenters.aks.probe in your mesh.yaml"
