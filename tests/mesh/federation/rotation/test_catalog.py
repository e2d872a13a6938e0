"""Test what all rotations have in common."""

from __future__ import annotations

import pytest

from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation import rotation_plans
from meshkit.mesh.federation.steps import trust_step


@pytest.mark.parametrize("name", rotation_plans.ROTATIONS)
def test_rotation_leaves_no_outdated_copy_of_state(mesh, name):
    context = mesh.context()

    runner.run(context, rotation_plans.choose_steps(context, [name]))

    assert list(trust_step.plan(mesh.context())) == []
