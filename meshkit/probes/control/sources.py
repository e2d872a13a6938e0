"""Run probes in a cluster's agent through exec, or in a process on this machine.

The agent and the process read a request from stdin and write one result per line to stdout.
"""

from __future__ import annotations

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import IO, Any

from meshkit.base.errors import DeadlineError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.kubernetes import kubectl
from meshkit.clusters.backends.base.kube import Kube, Ref
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import AGENT_CONTAINER, AGENT_PORT, PROBE_SELECTOR
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.pod.run_input import RunInput
from meshkit.probes.probe_spec import LOCAL

COMMAND = tuple(AGENT.create_command("run"))
UNPARSABLE = "can't parse the response of the probe agent"


class NoAgentError(UnreachableError):
    """The cluster responds, but its agent is not ready."""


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


def find_agent_pod(session: AnySession, cluster: Cluster) -> str:
    """Return the name of a pod whose agent is ready."""
    pods = session.kube[cluster.name].list("Pod", cluster.namespace, selector=PROBE_SELECTOR)
    for pod in pods:
        states = pod.get("status", {}).get("containerStatuses", ())
        if any(state["name"] == AGENT_CONTAINER and state.get("ready") for state in states):
            return str(pod["metadata"]["name"])
    hint = choose_hint(cluster, "reinstall the probe agent: meshkit federate")
    raise NoAgentError("no probe agent is ready", hint=hint, scope=cluster.name)


def read_page(session: AnySession, cluster: Cluster, path: str, pod: str = "") -> Any:
    """Return a JSON document from the agent in a pod (default: the ready one)."""
    pod = pod or find_agent_pod(session, cluster)
    status, body = session.kube[cluster.name].pod_get(pod, cluster.namespace, AGENT_PORT, path)
    if status != HTTPStatus.OK:
        kind = NotFoundError if status == HTTPStatus.NOT_FOUND else UnreachableError
        raise kind(f"the probe agent returned HTTP status {status}", scope=cluster.name)
    try:
        return json.loads(body)
    except ValueError as error:
        raise UnreachableError(UNPARSABLE, scope=cluster.name) from error


def choose_hint(cluster: Cluster, in_federation: str) -> str:
    """Return the hint for an agent that doesn't work. Commands for federations don't help with plain clusters."""
    show = f"{kubectl(cluster.context, cluster.namespace)} describe deployments,pods -l {PROBE_SELECTOR}"
    return f"look for the cause: {show}" if isinstance(cluster, PlainCluster) else in_federation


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
