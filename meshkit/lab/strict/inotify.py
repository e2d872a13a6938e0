"""Leave the users of a strict cluster's pods only Linux's usual number of inotify instances.

The limit applies to each user ID of the machine, and the lab has raised it for its own programs. So this process opens
the surplus instances of each ID that a pod names. They are closed when the process ends. All clusters share the IDs,
so a lock decides which cluster holds the instances of an ID.
"""

from __future__ import annotations

import ctypes
import logging
import os
import pwd
import resource
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.lab import cluster_registry, lab_api

USUAL_LIMIT = 128
"""The kernel's default: https://github.com/torvalds/linux/blob/master/fs/notify/inotify/inotify_user.c"""

LIMIT_FILE = Path("/proc/sys/fs/inotify/max_user_instances")
SPARE_FILES = 100
LOGIN_IDS = range(1000, 60_001)
"""The IDs that Linux distributions give to people."""

log = logging.getLogger("inotify")


def main(arguments: Sequence[str]) -> None:
    """Limit the users of a cluster's pods. ``arguments`` contains the cluster's name."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", stream=sys.stdout)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    holders: dict[int, subprocess.Popen[bytes]] = {}

    def limit(pods: Sequence[Manifest]) -> None:
        for uid in list_users(pods) - holders.keys():
            if holder := hold_surplus(uid):
                holders[uid] = holder

    lab_api.follow(cluster_registry.find(arguments[0]), "/api/v1/pods", limit)


def list_users(pods: Sequence[Manifest]) -> set[int]:
    """Return the user IDs that pods name. Leave out root and the people of this machine, who need their instances."""
    parts = [part for pod in pods for part in (pod["spec"], *pod["spec"]["containers"])]
    named = {get_value(part, "securityContext.runAsUser") for part in parts}
    people = {account.pw_uid for account in pwd.getpwall() if account.pw_uid in LOGIN_IDS}
    return named - {None, 0, *people}


def hold_surplus(uid: int) -> subprocess.Popen[bytes] | None:
    """Start a process that holds a user's surplus instances until its stdin closes. Return None if one exists.

    Each user needs a process, because a process can have only some thousand open files.
    """
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind(f"\0meshkit-lab-inotify-{uid}")  # unlike a file, an abstract address leaves nothing behind
        except OSError:
            return None
        surplus = int(LIMIT_FILE.read_text(encoding="ascii")) - USUAL_LIMIT
        instances = open_instances(uid, surplus)
        log.info("user %d: holding %d of %d surplus instances", uid, len(instances), surplus)
        try:
            return subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=(lock.fileno(), *instances))
        finally:
            for instance in instances:
                os.close(instance)


def open_instances(uid: int, count: int) -> list[int]:
    """Return the file descriptors of up to ``count`` new instances, which count against a user's limit."""
    libc = ctypes.CDLL(None)
    most_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = min(count, most_files - SPARE_FILES)
    instances: list[int] = []
    os.seteuid(uid)
    try:
        while len(instances) < wanted and (instance := libc.inotify_init1(os.O_CLOEXEC)) >= 0:
            instances.append(instance)
    finally:
        os.seteuid(0)
    return instances


if __name__ == "__main__":
    main(sys.argv[1:])
