"""Provide a fake federation for follow-ups to read."""

import pytest

from fakes.federation import FakeFederation
from meshkit.mesh.federation import runner


@pytest.fixture(scope="module")
def context(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHKIT_STATE_DIR", str(tmp_path_factory.mktemp("state")))
        world = FakeFederation()
        runner.run(world.context())
        yield world.context()
