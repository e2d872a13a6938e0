"""Provide the path of exposures on loopback."""

import pytest
from datapath.exported_mesh import ExportedMesh
from datapath.mesh import Mesh


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    """Yield proxies that call from aks and serve in eks. Each test uses its own names for exposures."""
    with Mesh(tmp_path_factory.mktemp("mesh")) as made:
        yield made


@pytest.fixture(scope="module", params=[Mesh, pytest.param(ExportedMesh, marks=pytest.mark.long)])
def each_mesh(request, tmp_path_factory):
    """Yield the proxies of exposures, and then those of ServiceExports."""
    with request.param(tmp_path_factory.mktemp("mesh")) as made:
        yield made
