"""Provide a federation with observers, in which two teams have a Service each."""

import pytest
from observer.world import install


@pytest.fixture(scope="module")
def world(federated, tmp_path_factory):
    with install(federated.lab, tmp_path_factory.mktemp("roles")) as made:
        yield made
