"""Provide fake clusters with controllers and one export."""

from dataclasses import asdict, replace

import pytest

from fakes.exports import SITE, FakeExports
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE, STANDARD_ZONE
from meshkit.services.expose.planning import exposure_objects
from meshkit.services.expose.planning.site_configs import CONTROLLER_SETTINGS, ControllerSettings


@pytest.fixture
def mesh(world):
    made = FakeExports(world)
    for name, cluster in made.clusters.items():
        settings = ControllerSettings(replace(SITE, datacenter=name), list(made.clusters), STANDARD_ZONE)
        cluster.put({"kind": "Namespace", "metadata": {"name": SHARED_NAMESPACE}})
        cluster.put(exposure_objects.create_document(CONTROLLER_SETTINGS, SHARED_NAMESPACE, asdict(settings)))
        cluster.put(exposure_objects.create_object("Deployment", CONTROLLER, SHARED_NAMESPACE, spec={}))
    made.export("eks")
    return made
