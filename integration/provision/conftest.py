"""Provide OpenTofu, the mocks of the clouds, and names for new lab clusters."""

import os

import pytest
from lab_clusters import PAIR, Lab
from provision.sandbox import open_sandbox

from meshkit.base.errors import MeshkitError
from provision import programs


@pytest.fixture(scope="session")
def tofu():
    """Install OpenTofu and the providers, and return the program's path. Only outside CI may they be missing."""
    try:
        programs.install()
    except MeshkitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(error.message)
    return programs.TOFU


@pytest.fixture
def sandbox(tofu, tmp_path):
    del tofu
    with open_sandbox(tmp_path) as opened:
        yield opened


@pytest.fixture
def empty(tmp_path):
    """Return a lab without the clusters, which a killed test may have left."""
    made = Lab(tuple(f"{name}-up" for name in PAIR), tmp_path / "kubeconfig", tmp_path / "state")

    def remove():
        for name in made.names:
            made.meshkit("lab", "down", name, check=False)

    remove()
    yield made
    remove()
