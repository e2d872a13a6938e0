"""Test what all rotations have in common."""

from __future__ import annotations

import pytest

from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation import catalog
from meshkit.mesh.federation.steps import trust


@pytest.mark.parametrize("name", catalog.ROTATIONS)
def test_rotation_leaves_no_outdated_copy_of_state(mesh, name):
    context = mesh.context()

    runner.run(context, catalog.choose_steps(context, [name]))

    assert list(trust.plan(mesh.context())) == []
