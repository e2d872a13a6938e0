"""Keep connections open on the traced path."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import contextmanager

from tracing.world import World

ACCEPTED_S = 1.0


@contextmanager
def held(world: World, connections: int) -> Iterator[None]:
    """Open connections from the source to a destination that doesn't respond, one after the other.

    If Envoy opens several connections at the same time and one fails, Envoy also fails the requests that wait for
    the other connections.
    """
    world.switch("slow")
    mark, done = "held-connections", "/tmp/held"  # noqa: S108 - in the pod
    program = f"""# {mark}
import pathlib, socket, time
connections = []
for _ in range({connections}):
    connections.append(socket.create_connection(("127.0.0.1", 9000), timeout={ACCEPTED_S}))
    connections[-1].sendall(b"x")
    try:
        connections[-1].recv(1)
    except OSError:
        pass
pathlib.Path("{done}").touch()
time.sleep(600)
"""
    within = ("exec", world.source.name, "-c", "service", "--", "sh", "-c")
    ready = f"until [ -e {done} ]; do sleep 0.1; done"
    world.kubectl(
        world.source.datacenter,
        *within,
        f"rm -f {done}; python3 -c {shlex.quote(program)} >/dev/null 2>&1 & {ready}",
    )
    try:
        yield
    finally:
        end = f"for p in /proc/[0-9]*; do grep -q {mark} $p/cmdline 2>/dev/null && kill ${{p#/proc/}}; done; true"
        world.kubectl(world.source.datacenter, *within, end, check=False)
        world.switch("")
