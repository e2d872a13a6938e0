"""Skip tests that need Linux, root or other programs. If scripts/setup installs a program, its absence is a failure."""

from __future__ import annotations

import os
import shutil
import socket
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


def require_root(feature: str) -> None:
    """Skip the running test without root, and name the feature that needs root."""
    if os.geteuid() != 0:
        pytest.skip(f"needs root for {feature}")


def needs_icmp() -> pytest.MarkDecorator:
    """Return a mark that skips a test if this user may not send ICMP."""
    try:
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP).close()
    except PermissionError:
        is_allowed = os.geteuid() == 0
    else:
        is_allowed = True
    return pytest.mark.skipif(not is_allowed, reason="needs root or a group in net.ipv4.ping_group_range for ICMP")


def require_programs(*names: str | Path, path: str | None = None) -> None:
    """Skip the running test if programs are missing that scripts/setup couldn't install. ``path`` replaces PATH.

    As root on Debian, scripts/setup installs them, so a missing program fails the test.
    """
    missing = ", ".join(str(name) for name in names if not shutil.which(name, path=path))
    if missing:
        can_install = os.geteuid() == 0 and shutil.which("apt-get")
        (pytest.fail if can_install else pytest.skip)(f"needs {missing}, which sudo scripts/test installs on Debian")
