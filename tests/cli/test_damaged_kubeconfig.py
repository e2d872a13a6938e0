"""Test that commands name an unreadable kubeconfig instead of reporting that it has no contexts."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest


@pytest.mark.parametrize("command", ["discover", "status"])
def test_unreadable_kubeconfig_is_named(meshkit: Callable[..., Any], tmp_path: Path, command: str) -> None:
    (tmp_path / "kubeconfig").write_bytes("# Jürgen\nusers: [{name: u, user: {token: canary}}]".encode("cp1252"))
    result = meshkit(command)
    assert result.code == 2
    assert "not in UTF-8 or UTF-16" in result.err
    assert "canary" not in result.out + result.err
