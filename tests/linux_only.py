"""Skip tests that need Linux or the lab's tools on other systems. On Linux, a missing tool fails the test."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from meshkit.lab import toolchain


def needs_linux(feature: str) -> pytest.MarkDecorator:
    """Return a mark that skips a test on other systems, and names the missing feature."""
    return pytest.mark.skipif(sys.platform != "linux", reason=f"needs Linux for {feature}")


def require_linux(feature: str) -> None:
    """Skip the running test on other systems, and name the missing feature."""
    if sys.platform != "linux":
        pytest.skip(f"needs Linux for {feature}")


def find_lab_tool(name: str) -> Path:
    """Return the path of one of the lab's tools."""
    require_linux(f"the lab's {name}")
    return toolchain.tool(name)
