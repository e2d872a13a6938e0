"""Test how the state reveals unfinished rotations."""

from __future__ import annotations

import pytest

from meshkit.mesh.federation.rotation import gossip_rotation, token_rotation
from meshkit.mesh.federation.state_directory import find_unfinished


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
