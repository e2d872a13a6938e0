"""Test commands in real containers, with stdin, stdout and all kinds of failures."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

import pytest
from lab_clusters import CONSUL_IMAGE, Lab

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import is_ready
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

POD, CONTAINER = "shell", "sh"


@pytest.fixture
def kube(lab: Lab) -> KubeClient:
    return KubeClient(lab.names[0], str(lab.kubeconfig))


@pytest.fixture
def place(lab: Lab, kube: KubeClient, namespace: Callable[[str], str]) -> str:
    """Create a pod with a shell, and return its namespace."""
    name = namespace(lab.names[0])
    container = {"name": CONTAINER, "image": CONSUL_IMAGE, "command": ["/bin/sleep", "600"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0, "automountServiceAccountToken": False}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": POD, "namespace": name}, "spec": spec}
    wait_until(lambda: _applied(kube, pod), 30, "the namespace's service account")
    wait_until(lambda: is_ready(kube.get(Ref("Pod", POD, name)) or {}), 60, "the pod")
    return name


def _applied(kube: KubeClient, pod: Manifest) -> bool:
    """Try to create the pod, and return whether this succeeded.

    The API server rejects pods until the namespace has a service account.
    """
    try:
        kube.apply(pod)
    except ForbiddenError:
        return False
    return True


def never() -> bool:
    return False


def soon(seconds: float = 30.0) -> float:
    return time.monotonic() + seconds


def test_stdin_comes_back_as_lines(kube: KubeClient, place: str) -> None:
    """Each line is complete, even if frames split the line. Closing the context ends the command's stdin."""
    sent = [b"x" * size for size in (1, 1000, 100_000, 0, 300_000)]
    with kube.exec(POD, place, CONTAINER, ("/bin/cat",)) as execution:
        execution.send(b"\n".join(sent) + b"\n")
        lines = execution.lines(soon(), never)
        assert [next(lines) for _ in sent] == sent
    wait_until(lambda: not _running(kube, place, "cat"), 30, "the command's end")


def _running(kube: KubeClient, place: str, name: str) -> bool:
    """Return whether the container runs a process with this name."""
    listing = 'for file in /proc/[0-9]*/comm; do read -r name < "$file" && echo "$name"; done; true'
    with kube.exec(POD, place, CONTAINER, ("/bin/sh", "-c", listing)) as execution:
        return name.encode() in list(execution.lines(soon(), never))


def test_lines_end_after_successful_command(kube: KubeClient, place: str) -> None:
    with kube.exec(POD, place, CONTAINER, ("/bin/sh", "-c", "echo one; echo two; printf three")) as execution:
        assert list(execution.lines(soon(), never)) == [b"one", b"two", b"three"]


def test_failed_command_reports_stderr(kube: KubeClient, place: str) -> None:
    with kube.exec(POD, place, CONTAINER, ("/bin/sh", "-c", "echo out; echo why >&2; exit 3")) as execution:
        lines = execution.lines(soon(), never)
        assert next(lines) == b"out"
        with pytest.raises(MeshkitError, match="exit code 3") as caught:
            list(lines)
    assert caught.value.detail == "why"


def test_missing_command_is_reported(kube: KubeClient, place: str) -> None:
    with (
        pytest.raises(MeshkitError, match="no-such-command"),
        kube.exec(POD, place, CONTAINER, ("/no-such-command",)) as execution,
    ):
        list(execution.lines(soon(), never))


def test_missing_pod_is_reported(kube: KubeClient, place: str) -> None:
    with pytest.raises(NotFoundError), kube.exec("nobody", place, CONTAINER, ("/bin/true",)):
        pass


def test_silent_command_ends_at_deadline(kube: KubeClient, place: str) -> None:
    with (
        kube.exec(POD, place, CONTAINER, ("/bin/sleep", "300")) as execution,
        pytest.raises(DeadlineError, match="did not end in time"),
    ):
        list(execution.lines(soon(0.5), never))


def test_chunks_are_unchanged_and_empty_while_waiting(kube: KubeClient, place: str) -> None:
    # The caller can send data after each empty chunk.
    sent, got = bytes(range(256)) * 1000 + b"\n\0", b""
    with kube.exec(POD, place, CONTAINER, ("/bin/cat",)) as execution:
        told = 0
        for chunk in execution.chunks(soon()):
            got += chunk
            if not chunk:
                told += 1
                if told == 1:
                    execution.send(sent)
                elif got:
                    break
    assert got == sent


def test_chunks_end_with_command(kube: KubeClient, place: str) -> None:
    with kube.exec(POD, place, CONTAINER, ("/bin/sh", "-c", "printf one; exit 0")) as execution:
        assert b"".join(execution.chunks(soon())) == b"one"


def test_chunks_report_failure_and_deadline(kube: KubeClient, place: str) -> None:
    with (
        kube.exec(POD, place, CONTAINER, ("/bin/sh", "-c", "echo why >&2; exit 3")) as execution,
        pytest.raises(MeshkitError, match="exit code 3") as caught,
    ):
        list(execution.chunks(soon()))
    assert caught.value.detail == "why"
    with (
        kube.exec(POD, place, CONTAINER, ("/bin/sleep", "300")) as execution,
        pytest.raises(DeadlineError, match="did not end in time"),
    ):
        list(execution.chunks(soon(0.7)))


def test_interrupt_ends_wait_for_output(kube: KubeClient, place: str) -> None:
    stop = threading.Event()
    threading.Timer(0.3, stop.set).start()
    with (
        kube.exec(POD, place, CONTAINER, ("/bin/sleep", "300")) as execution,
        pytest.raises(MeshkitError, match="interrupted"),
    ):
        list(execution.lines(soon(60), stop.is_set))


def test_deleted_pod_is_reported(kube: KubeClient, place: str) -> None:
    with kube.exec(POD, place, CONTAINER, ("/bin/sh", "-c", "echo up; sleep 300")) as execution:
        lines = execution.lines(soon(60), never)
        assert next(lines) == b"up"
        kube.delete(Ref("Pod", POD, place))
        with pytest.raises(MeshkitError) as caught:
            list(lines)
    assert not isinstance(caught.value, DeadlineError)
