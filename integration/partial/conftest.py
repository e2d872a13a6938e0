"""Provide the application and its callers in the federation of a module."""

import pytest
from partial.scene import Scene


@pytest.fixture(scope="module")
def scene(federated):
    made = Scene(federated.lab)
    try:
        made.install()
        yield made
    finally:
        made.remove()
