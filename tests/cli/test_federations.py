"""Test how commands find their federation."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from fakes import saved_federations
from fakes.federation import FakeFederation
from meshkit.mesh.federation import runner


def test_destroy_keeps_state_of_other_federation_with_same_name(
    world: FakeFederation, meshkit: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    saved_federations.federate(world)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "mine"))
    mine = FakeFederation(("gcp", "azure"))
    runner.run(mine.context())
    kept = {file.name: file.read_bytes() for file in mine.state.path.iterdir() if file.name != "lock"}
    done = meshkit("destroy", "--context", "aks", "--context", "eks", "--yes")
    assert done.code == 0, done.err
    assert not [item for item in world.clusters["aks"].everything() if "meshkit" in item]
    assert {file.name: file.read_bytes() for file in mine.state.path.iterdir() if file.name != "lock"} == kept
