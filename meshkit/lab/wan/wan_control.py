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

from meshkit.base.errors import MeshkitError
from meshkit.lab import isolation
from meshkit.lab.lab_processes import kill_all, spawn, wait_until
from meshkit.lab.topology import EVERYTHING, Cluster, Place, lab_folder
from meshkit.lab.wan.wan_links import Link, LinkChange

PROCESS = "wan"
"""Name of the WAN's process, which ``spawn`` and ``kill_all`` need in place of a cluster's name."""

START_TIMEOUT_S = 10
RESPONSE_TIMEOUT_S = 30.0

End = Cluster | Place | None
"""An end of a link. None stands for all addresses outside the other end."""


def start(clusters: Sequence[Cluster], default: Link, required: Sequence[Cluster] = ()) -> None:
    """Start the emulated WAN if necessary, connect these clusters, and disconnect all others.

    New links get the properties in ``default``. Existing links keep their properties. Skip clusters that can't be
    connected, for example after a killed ``lab down``, but raise MeshkitError if such a cluster is in ``required``.
    """
    _folder().mkdir(parents=True, exist_ok=True)
    if not is_running():
        log = _folder() / "forwarder.log"
        spawn(PROCESS, log, [sys.executable, "-m", "meshkit.lab.wan.forwarder", _folder()])
        hint = f"read the log: less {shlex.quote(str(log))}"
        wait_until(is_running, START_TIMEOUT_S, "the emulated WAN to start", hint=hint)
    names = [cluster.name for cluster in required]
    _send({"clusters": [asdict(cluster) for cluster in clusters], "required": names, "default": asdict(default)})


def stop() -> None:
    """Stop the emulated WAN and delete its files."""
    kill_all(PROCESS)
    isolation.delete_folder(_folder())


def set_link(a: End, b: End, change: LinkChange) -> None:
    """Change the link between two ends in both directions."""
    _set(a, b, change)
    _set(b, a, change)


def cut(a: End, b: End, *, one_way: bool = False) -> None:
    """Drop all packets between two ends, or only packets from ``a`` to ``b``."""
    _set(a, b, LinkChange(cut=True))
    if not one_way:
        _set(b, a, LinkChange(cut=True))


def heal(a: End, b: End) -> None:
    """Forward packets between two ends again after ``cut``, in both directions."""
    _set(a, b, LinkChange(cut=False))
    _set(b, a, LinkChange(cut=False))


def links() -> dict[tuple[str, str], Link]:
    """Return the properties of all links by the names of their ends. Nodes and zones have only changed links."""
    return {(a, b): Link(**link) for a, b, link in _send({})["links"]}


def is_running() -> bool:
    """Return whether the process that emulates the WAN responds."""
    try:
        _send({})
    except MeshkitError:
        return False
    return True


def get_name(end: End) -> str:
    """Return the name under which ``links`` lists an end."""
    return end.name if end else EVERYTHING


def _set(a: End, b: End, change: LinkChange) -> None:
    _send({"pair": (get_name(a), get_name(b)), "change": asdict(change)})


def _folder() -> Path:
    return lab_folder() / "wan"


def _send(request: dict[str, Any]) -> dict[str, Any]:
    """Send a request to the process that emulates the WAN, and return the response."""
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
    return dict(response)
