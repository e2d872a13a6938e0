"""Test the choice of the steps of rotations, and how unfinished rotations are recognized."""

from __future__ import annotations

import pytest

from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation import gossip_rotation, rotation_plans, token_rotation
from meshkit.mesh.federation.state_directory import find_unfinished
from meshkit.mesh.federation.steps import trust_step


@pytest.mark.parametrize("name", rotation_plans.ROTATIONS)
def test_rotation_leaves_no_outdated_copy_of_state(mesh, name):
    context = mesh.context()

    runner.run(context, rotation_plans.choose_steps(context, [name]))

    assert list(trust_step.plan(mesh.context())) == []


@pytest.mark.parametrize(
    ("name", "replaced"), [("gossip-key", gossip_rotation.KEY.names), ("tokens", token_rotation.TOKENS.names)]
)
def test_rotation_is_unfinished_until_old_secrets_are_deleted(mesh, name, replaced):
    prepared = mesh.state.secrets().prepare(replaced)
    switched = prepared.switch(replaced)
    found = []

    for secrets in (prepared, switched, switched.forget(replaced)):
        mesh.state.save_secrets(secrets)
        found.append(find_unfinished(mesh.state))

    assert found == [(name,), (name,), ()]
