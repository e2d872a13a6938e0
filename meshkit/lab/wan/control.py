"""Start, control and stop the process that emulates the WAN."""

from __future__ import annotations

import json
import shlex
import socket
import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from meshkit.errors import MeshkitError
from meshkit.lab import mounts
from meshkit.lab.command import kill_all, spawn
from meshkit.lab.topology import Node, lab_folder
from meshkit.lab.waiting import wait_until
from meshkit.lab.wan.link import Link, LinkChange

PROCESS = "wan"
"""Name of the WAN's process, which ``spawn`` and ``kill_all`` need in place of a cluster's name."""

START_TIMEOUT_S = 10
RESPONSE_TIMEOUT_S = 10.0


def start(nodes: Sequence[Node], default: Link, required: Sequence[Node] = ()) -> None:
    """Start the emulated WAN if necessary, connect these nodes, and disconnect all others.

    New links get the properties in ``default``. Existing links keep their properties. Skip nodes that can't be
    connected, for example after a killed ``lab down``, but raise MeshkitError if such a node is in ``required``.
    """
    _folder().mkdir(parents=True, exist_ok=True)
    if not is_running():
        log = _folder() / "forwarder.log"
        spawn(PROCESS, log, [sys.executable, "-m", "meshkit.lab.wan.forwarder", _folder()])
        hint = f"read the log: less {shlex.quote(str(log))}"
        wait_until(is_running, START_TIMEOUT_S, "the emulated WAN to start", hint=hint)
    listed = [(node.name, node.index) for node in nodes]
    _send({"nodes": listed, "required": [node.name for node in required], "default": asdict(default)})


def stop() -> None:
    """Stop the emulated WAN and delete its files."""
    kill_all(PROCESS)
    mounts.delete(_folder())


def set_link(a: Node, b: Node, change: LinkChange) -> Link:
    """Change the link between two clusters in both directions. Return the new properties from ``a`` to ``b``."""
    _set(a, b, change)
    return _set(b, a, change)[(a.name, b.name)]


def cut(a: Node, b: Node, *, one_way: bool = False) -> None:
    """Drop all packets between two clusters, or only packets from ``a`` to ``b``."""
    _set(a, b, LinkChange(cut=True))
    if not one_way:
        _set(b, a, LinkChange(cut=True))


def heal(a: Node, b: Node) -> None:
    """Forward packets between two clusters again after ``cut``, in both directions."""
    _set(a, b, LinkChange(cut=False))
    _set(b, a, LinkChange(cut=False))


def links() -> dict[tuple[str, str], Link]:
    """Return the properties of all links by source cluster and target cluster."""
    return {(a, b): Link(**link) for a, b, link in _send({})}


def is_running() -> bool:
    """Return whether the process that emulates the WAN responds."""
    try:
        _send({})
    except MeshkitError:
        return False
    return True


def _set(a: Node, b: Node, change: LinkChange) -> dict[tuple[str, str], Link]:
    response = _send({"pair": (a.name, b.name), "change": asdict(change)})
    return {(x, y): Link(**link) for x, y, link in response}


def _folder() -> Path:
    return lab_folder() / "wan"


def _send(request: dict[str, Any]) -> list[Any]:
    """Send a request to the process that emulates the WAN, and return the links in the response."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    connection.settimeout(RESPONSE_TIMEOUT_S)
    try:
        connection.connect(str(_folder() / "control.sock"))
        connection.sendall(json.dumps(request).encode() + b"\n")
        response = json.loads(connection.makefile().readline())
    except (OSError, ValueError) as error:
        log = _folder() / "forwarder.log"
        raise MeshkitError(
            "the emulated WAN does not respond",
            hint=f"read the log {log}, then restart the emulated WAN: meshkit lab up NAME",
        ) from error
    finally:
        connection.close()
    if "error" in response:
        raise MeshkitError(response["error"], response.get("hint", ""), response.get("detail", ""))
    found: list[Any] = response["links"]
    return found
