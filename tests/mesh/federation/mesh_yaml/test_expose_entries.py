"""Write and read the entries of ``expose``."""

from dataclasses import replace

import pytest

from meshkit.base.model.exposure import Exposure, Place, Source
from meshkit.mesh.federation.mesh_yaml import mesh_file, mesh_template


@pytest.mark.parametrize(("keeps", "requested"), [(True, False), (False, None)])
def test_file_has_avoid_failing_pods_only_if_off(tmp_path, keeps, requested):
    exposure = Exposure("web", "shop", "web", (Source("eks"),), (Place("aks", "shop"),), keeps_failing_pods=keeps)
    file = tmp_path / "mesh.yaml"
    file.write_text(mesh_template.dump(replace(mesh_file.from_arguments(["aks", "eks"]), exposures=(exposure,))))
    (request,) = mesh_file.load(file).expose
    assert request.avoid_failing_pods is requested
