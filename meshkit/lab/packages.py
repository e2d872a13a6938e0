"""Find and install the Debian packages that the lab needs."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Finished, Observer, Started, TaskFailed, ignore
from meshkit.base.redaction import shorten
from meshkit.lab import setup_programs

COMMANDS = {
    "containerd": "containerd",
    "ctr": "containerd",
    "runc": "runc",
    "ip": "iproute2",
    "iptables": "iptables",
    "nft": "nftables",
    "conntrack": "conntrack",
    "nsenter": "util-linux",
    "mount": "mount",
    "sysctl": "procps",
    "busybox": "busybox-static",
    "curl": "curl",
}
FILES = {
    "/usr/lib/cni/bridge": "containernetworking-plugins",
    "/etc/ssl/certs/ca-certificates.crt": "ca-certificates",
}
TASK = "install packages"
SCOPE = "Debian"
EXPECTED_S = 60.0
POLICY = Path("/usr/sbin/policy-rc.d")
POLICY_TEXT = "#!/bin/sh\n# written by meshkit\nexit 101\n"
"""Text of a script that prevents new packages from starting their services, see invoke-rc.d(8)."""


def missing() -> tuple[str, ...]:
    """Return the Debian packages whose commands or files are missing on this machine."""
    packages = {package for command, package in COMMANDS.items() if not shutil.which(command)}
    packages |= {package for path, package in FILES.items() if not Path(path).exists()}
    return tuple(sorted(packages))


def install(packages: Sequence[str], observe: Observer = ignore) -> None:
    """Install Debian packages with apt-get, without starting their services."""
    if not packages:
        return
    if not shutil.which("apt-get"):
        raise MeshkitError(f"can't install packages without apt-get: {' '.join(packages)}")
    begin = time.monotonic()
    observe(Started(TASK, SCOPE, EXPECTED_S))
    with _services_stopped():
        # This finishes an installation that was interrupted. apt-get would refuse to work.
        _run("dpkg", "--configure", "-a")
        # One repository that fails must not prevent installing from the others.
        update = _run("apt-get", "update")
        # A new machine often installs updates in the background.
        options = ("-y", "--no-install-recommends", "-o", "DPkg::Lock::Timeout=600")
        done = _run("apt-get", "install", *options, *packages)
    if done.returncode:
        message = f"apt-get failed with exit code {done.returncode}"
        observe(TaskFailed(TASK, message, SCOPE))  # the caller may be waiting for the tools first
        raise MeshkitError(
            message,
            hint=f"fix the errors of apt-get, then install the packages: apt-get install {' '.join(packages)}",
            detail=shorten(update.stdout + done.stdout, 20, keep="last lines"),
        )
    observe(Finished(TASK, time.monotonic() - begin, SCOPE, text=" ".join(packages)))


def _run(*argv: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    return subprocess.run(
        argv,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


@contextmanager
def _services_stopped() -> Iterator[None]:
    """Prevent new packages from starting services. Keep the machine's own policy script if there is one."""
    if not POLICY.exists():
        POLICY.write_text(POLICY_TEXT)
        POLICY.chmod(0o755)
    try:
        yield
    finally:
        # This also removes the policy of a killed run.
        if POLICY.exists() and POLICY.read_bytes() == POLICY_TEXT.encode():
            POLICY.unlink()


if __name__ == "__main__":
    setup_programs.run(partial(install, sys.argv[1:]))
