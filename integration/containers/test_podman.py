"""Test that the tests' Podman leaves nothing behind."""

import subprocess
import sys
from pathlib import Path

import pytest

from linux_only import needs_linux, require_root
from meshkit.base.events import ignore
from meshkit.lab import isolation, lab_images
from meshkit.lab.lab_processes import wait_until

pytestmark = [pytest.mark.long, needs_linux("Podman")]

OWNER = """
import pathlib, sys
folder, archive, *sys.path = sys.argv[1:]
from containers.podman import start_podman
with start_podman(pathlib.Path(folder)) as podman:
    podman.run("load", "--input", archive)
    print(podman.pid, podman.run("run", "--detach", "--network=host", "localhost/sleep:1"), flush=True)
    input()
"""


def is_running(pid):
    """Return whether a process exists and isn't a zombie."""
    return Path(f"/proc/{pid}/exe").exists()


def test_containers_end_if_tests_are_killed(tmp_path_factory):
    require_root("Podman")
    archive = lab_images._build(lab_images.Image("localhost/sleep:1", {}, "0", ("/bin/sleep", "infinity")), ignore)
    command = [sys.executable, "-c", OWNER, tmp_path_factory.mktemp("podman"), archive, *sys.path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        supervisor, container = owner.stdout.readline().split()
        groups = [root / f"libpod_parent/libpod-{container}" for root in isolation._list_cgroup_roots()]
        (process,) = {(group / "cgroup.procs").read_text().strip() for group in groups if group.exists()}
        assert is_running(process)
        owner.kill()

    wait_until(lambda: not is_running(supervisor), 120, "the end of Podman")
    assert not is_running(process)
    assert [group for group in groups if group.exists()] == []
    assert container not in Path("/proc/mounts").read_text()
