"""Write and read the entries of ``expose``."""

from dataclasses import replace

import pytest

from meshkit.base.model.exposure import Exposure, Place, Source
from meshkit.mesh.federation.mesh_yaml import build, template


@pytest.mark.parametrize(("keeps", "requested"), [(True, False), (False, None)])
def test_file_has_avoid_failing_pods_only_if_off(tmp_path, keeps, requested):
    exposure = Exposure("web", "shop", "web", (Source("eks"),), (Place("aks", "shop"),), keeps_failing_pods=keeps)
    file = tmp_path / "mesh.yaml"
    file.write_text(template.dump(replace(build.from_arguments(["aks", "eks"]), exposures=(exposure,))))
    (request,) = build.load(file).expose
    assert request.avoid_failing_pods is requested
