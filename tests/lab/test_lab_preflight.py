"""Test how the lab checks whether the machine can run it."""

from __future__ import annotations

import os
import sys

import pytest

from linux_only import needs_linux
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.lab import lab_preflight, packages

pytestmark = needs_linux("the lab")


def test_hint_for_user_without_root_survives_sudo(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(sys, "argv", ["/my venv/bin/meshkit", "demo", "--yes"])
    with pytest.raises(MeshkitError) as raised:
        lab_preflight.check(needs_tools=False)
    assert raised.value.hint.endswith("sudo '/my venv/bin/meshkit' demo --yes")


def test_check_reports_all_problems_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(lab_preflight, "MEMORY_GIB", 10**6)
    monkeypatch.setattr(packages, "missing", lambda: ("runc",))
    with pytest.raises(CombinedError) as raised:
        lab_preflight.check(needs_tools=False)
    found = [error.message for error in raised.value.errors]
    assert "Debian packages are missing: runc" in found
    assert any("GiB of memory are available" in message for message in found)
    with pytest.raises(CombinedError) as raised:
        lab_preflight.check(needs_tools=False, needs_packages=False)
    assert "runc" not in str([error.message for error in raised.value.errors])
