"""Test how meshkit starts and stops OpenTofu, with a shell script in its place."""

import os
import threading
from dataclasses import replace

import pytest

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import ignore
from meshkit.clusters.backends.clock import CancelledRunError, SystemClock
from meshkit.lab.lab_processes import wait_until
from meshkit.provision import tofu


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that installs a script as the only program, and returns a workspace."""
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tmp_path))

    def write(script, name="tofu"):
        (tmp_path / name).write_text(f"#!/bin/sh\nPATH={os.defpath}\n{script}\n")
        (tmp_path / name).chmod(0o755)
        workspace = tofu.Workspace(tmp_path / "work", "eks", None, SystemClock(), ignore)
        workspace.configure({})
        return workspace

    return write


def test_terraform_is_used_only_without_tofu(install):
    with pytest.raises(MeshkitError, match="neither is installed"):
        tofu.find_program()
    assert install("", "terraform").run("plan").program == "terraform"
    assert install("").run("plan").program == "tofu"


@pytest.mark.parametrize(("program", "passphrase"), [("terraform", "x" * 16), ("tofu", "short")])
def test_state_is_not_written_if_it_cannot_be_encrypted(install, monkeypatch, program, passphrase):
    monkeypatch.setenv(tofu.PASSPHRASE, passphrase)
    with pytest.raises(UsageError, match=tofu.PASSPHRASE):
        install("", program).run("plan")


def test_settings_for_other_configurations_are_ignored(install, monkeypatch):
    for name in ("TF_WORKSPACE", "TF_VAR_subnets", "TF_CLI_ARGS_plan"):
        monkeypatch.setenv(name, "canary")
    assert "canary" not in install("env").run("plan").log.read_text()


def test_interruption_waits_until_state_is_saved(install):
    workspace = install(
        "trap 'sleep 0.3; echo saved >>state; exit 1' INT; touch ready; for _ in $(seq 999); do sleep 0.1; done"
    )
    with pytest.raises(CancelledRunError):
        workspace.run("apply", watch=lambda _: (workspace.path / "ready").exists() and workspace.clock.cancel())
    assert (workspace.path / "state").read_text() == "saved\n"


def test_configuration_stays_until_earlier_command_ends(install):
    workspace = install("touch ready; for _ in $(seq 999); do [ -e go ] && break; sleep 0.1; done; ls >seen")
    earlier = threading.Thread(target=workspace.run, args=("apply",))
    earlier.start()
    wait_until((workspace.path / "ready").exists, 100, "the command")
    replace(workspace, observe=lambda _: (workspace.path / "go").touch()).configure({"new.tf": ""})
    earlier.join()
    assert "new.tf" not in (workspace.path / "seen").read_text()
