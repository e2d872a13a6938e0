"""Provide fixtures for the tests of replacing secrets."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from fakes.federation import FakeFederation
from meshkit.mesh.federation import runner


@pytest.fixture
def create(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[], FakeFederation]:
    """Return a function that creates federations with their own state directories."""
    numbers = iter(range(1000))

    def create() -> FakeFederation:
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / str(next(numbers))))
        mesh = FakeFederation(polls=0)
        runner.run(mesh.context())
        return mesh

    return create
