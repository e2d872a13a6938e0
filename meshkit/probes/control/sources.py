"""Run probes in a cluster's agent through exec, or in a process on this machine.

The agent and the process read a request from stdin and write one result per line to stdout.
"""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import IO

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.pod.run_input import RunInput
from meshkit.probes.probe_spec import LOCAL

COMMAND = tuple(AGENT.create_command("run"))


def run_in_pod(
    kube: Kube, pod: Ref, request: RunInput, until: float, is_stopped: Callable[[], bool]
) -> Iterator[bytes]:
    """Run the requested probes in an agent's pod, and yield the output lines."""
    with kube.exec(pod.name, pod.namespace, AGENT_CONTAINER, COMMAND) as execution:
        execution.send(request.create_first_line())
        for line in execution.lines(until, is_stopped):
            yield line
            with suppress(MeshkitError):  # the program has ended, or reading reports the lost connection
                request.send_update(execution.send)


def run_locally(request: RunInput, until: float, is_stopped: Callable[[], bool]) -> Iterator[bytes]:
    """Run the requested probes on this machine with the agent's program, and yield the output lines."""
    argv = [sys.executable, "-m", "meshkit.probes.pod", "run"]
    # In its own session, the child gets no Ctrl-C from the terminal, which would look like a crash.
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as child:
        watch = threading.Thread(target=_stop_in_time, args=(child, until, is_stopped), daemon=True)
        watch.start()
        if child.stdin and child.stdout:
            _write(child.stdin, request.create_first_line())
            for line in child.stdout:
                yield line
                request.send_update(partial(_write, child.stdin))
            with suppress(BrokenPipeError):
                child.stdin.close()
    if time.monotonic() > until:
        raise DeadlineError("the probes did not end in time", scope=LOCAL)


def _write(pipe: IO[bytes], line: bytes) -> None:
    with suppress(BrokenPipeError):  # the program ended early, and its output contains the reason
        pipe.write(line)
        pipe.flush()


def _stop_in_time(child: subprocess.Popen[bytes], until: float, is_stopped: Callable[[], bool]) -> None:
    while child.poll() is None:
        if is_stopped() or time.monotonic() > until:
            child.terminate()
            return
        with suppress(subprocess.TimeoutExpired):
            child.wait(0.25)
