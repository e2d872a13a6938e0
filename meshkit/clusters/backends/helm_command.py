"""Run helm with a timeout and with an event that stops it, and convert its failures to meshkit's errors.

pyhelm3 uses a shell and has no timeouts, and helm waits forever for an API server that doesn't respond. So
``HelmCommand`` replaces the library's way to start helm. The library can't pass a timeout to its commands, so
``limits`` sets it for all calls in a context. A command that can be stopped also ends if meshkit is killed.

Helm has one exit code for all failures. Only its stderr tells a lost connection from a refused login or a bad chart.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
import subprocess
import tempfile
import threading
from collections.abc import Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from typing import IO, Any, TypeVar

import yaml
from pyhelm3 import errors as helm_errors
from pyhelm3.command import Command

from meshkit.base.errors import ForbiddenError, LostConnectionError, MeshkitError, UnreachableError
from meshkit.base.kubernetes import kubectl
from meshkit.base.platforms.platform_catalog import find_refusal_hint
from meshkit.clusters.backends.kubeconfig_files import get_paths

TIMEOUT = "60s"
DEADLINE_S = 120.0
"""The default timeout of a helm command in seconds.

Helm's own ``--timeout`` doesn't cover requests to the API server.
"""

POLL_S = 0.25
GRACE_S = 10.0
"""The time in seconds that helm has after SIGTERM to mark its release as failed.

Otherwise, Helm would refuse to upgrade the release.
"""

T = TypeVar("T")
NOT_FOUND = "release: not found"
_limits: ContextVar[tuple[float, threading.Event | None] | None] = ContextVar("limits", default=None)


class StoppedError(Exception):
    """Helm was stopped by the caller."""


@contextlib.contextmanager
def limits(deadline_s: float, stop: threading.Event | None) -> Iterator[None]:
    """Set the timeout of helm commands in this ``with`` block, and an event that stops the commands."""
    token = _limits.set((deadline_s, stop))
    try:
        yield
    finally:
        _limits.reset(token)


def run_coroutine(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine. Use another thread if this one already runs an event loop, as in a notebook."""
    if asyncio._get_running_loop() is None:  # noqa: SLF001 - exported by asyncio; the other function raises
        return asyncio.run(work)
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(copy_context().run, lambda: asyncio.run(work)).result()


class HelmCommand(Command):  # type: ignore[misc]  # the library has no types
    """Run helm commands for one kubeconfig context. A timeout also ends the programs that helm started."""

    def __init__(self, context: str, executable: str, kubeconfig: str | None, **environment: str) -> None:
        super().__init__(executable=executable, default_timeout=TIMEOUT)
        self._argv = (executable, "--kube-context", context)
        self._kubeconfig = kubeconfig or ""
        self._environment = environment

    async def run(self, command: list[Any], input: bytes | None = None) -> bytes:  # noqa: A002 - the library's name for it
        """Run helm and return its stdout. Raise the library's Error, TimeoutError or StoppedError."""
        deadline_s, stop = _limits.get() or (DEADLINE_S, None)
        with _open_input(input or b"") as stdin:
            # A command that must end with meshkit waits for a line, which follows the start of its watcher.
            gate = ("sh", "-c", f'read -r _ && exec "$@" </dev/fd/{stdin.fileno()}', "sh") if stop else ()
            process = await asyncio.create_subprocess_exec(
                *gate,
                *self._argv,
                *map(str, command),
                stdin=asyncio.subprocess.PIPE if stop else stdin,
                pass_fds=[stdin.fileno()],
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.PIPE,
                env=_create_environment(self._kubeconfig) | self._environment,
                start_new_session=True,
            )
        try:
            # A command that can be stopped waits for hooks. Left alone, it would create Jobs during later runs.
            with _stop_with_meshkit(process.pid) if stop else contextlib.nullcontext():
                stdout, stderr = await _communicate(process, deadline_s, stop)
        except BaseException:
            with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS reports EPERM for zombies
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
            # On Python 3.14, wait() can return while the pipes are open. No public method closes them.
            process._transport.close()  # type: ignore[attr-defined]  # noqa: SLF001
            raise
        if process.returncode:
            kind = (
                helm_errors.ReleaseNotFoundError if NOT_FOUND in stderr.decode(errors="replace") else helm_errors.Error
            )
            raise kind(process.returncode, stdout, stderr)
        return stdout


@contextlib.contextmanager
def _open_input(content: bytes) -> Iterator[IO[bytes]]:
    """Yield a nameless file. With a pipe, helm would install empty values if meshkit were killed before writing."""
    with (
        os.fdopen(os.memfd_create("values"), "w+b") if hasattr(os, "memfd_create") else tempfile.TemporaryFile() as file
    ):
        file.write(content)
        file.seek(0)
        yield file


def _create_environment(kubeconfig: str) -> dict[str, str]:
    """Return an environment in which helm uses the same server and identity as meshkit.

    Variables such as HELM_KUBETOKEN override the kubeconfig. Helm's ``--kubeconfig`` takes no list of files.
    """
    kept = {name: value for name, value in os.environ.items() if not name.startswith("HELM_KUBE")}
    return kept | {"KUBECONFIG": os.pathsep.join(get_paths(kubeconfig))}


@contextlib.contextmanager
def _stop_with_meshkit(group: int) -> Iterator[None]:
    """Send SIGTERM to a process group if meshkit is killed in this ``with`` block, which closes the watcher's stdin."""
    command = ["sh", "-c", f"read -r _ || kill -s TERM -- -{group}"]
    null = subprocess.DEVNULL
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=null, stderr=null, start_new_session=True) as watcher:
        try:
            yield
        finally:
            watcher.kill()


async def _communicate(
    process: asyncio.subprocess.Process, deadline_s: float, stop: threading.Event | None
) -> tuple[bytes, bytes]:
    output = asyncio.ensure_future(process.communicate(b"\n" if stop else None))
    end = asyncio.get_running_loop().time() + deadline_s
    while not output.done() and (left := end - asyncio.get_running_loop().time()) > 0:
        if stop is not None and stop.is_set():
            with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS reports EPERM for zombies
                os.killpg(process.pid, signal.SIGTERM)
            await asyncio.wait({output}, timeout=GRACE_S)
            raise StoppedError
        await asyncio.wait({output}, timeout=left if stop is None else min(POLL_S, left))
    if not output.done():
        raise TimeoutError(f"{deadline_s:g}")
    return output.result()


UNREACHABLE = (
    "cluster unreachable",
    "connection refused",
    "network is unreachable",
    "no route to host",
    "i/o timeout",
    "tls handshake timeout",
    "operation timed out",
    "etcdserver",
)
LOST = re.compile(
    r"connection reset by peer|broken pipe|: (unexpected )?EOF\b|use of closed network connection|http2: client conn"
)
"""A pattern for Go's errors about a lost connection. Helm itself repeats only reads."""


def run_helm(context: str, work: Coroutine[Any, Any, T], namespace: str = "") -> T:
    """Run helm commands. Raise MeshkitError, or the library's error for a missing release."""
    try:
        return run_coroutine(work)
    except helm_errors.ReleaseNotFoundError:
        raise
    except helm_errors.Error as error:
        raise _convert(context, error, namespace) from error
    except StoppedError as error:
        raise MeshkitError("helm was stopped", scope=context) from error
    except TimeoutError as error:
        raise UnreachableError(
            f"helm did not finish within {error} s",
            hint=f"check that the API server responds: {kubectl(context)} get namespaces",
            scope=context,
        ) from error
    except OSError as error:
        raise MeshkitError(f"can't run helm: {error.strerror or error}", scope=context) from error
    except (ValueError, KeyError, TypeError, AttributeError, yaml.YAMLError) as error:
        raise MeshkitError("can't parse helm's output", detail=type(error).__name__, scope=context) from error


def _convert(context: str, error: helm_errors.Error, namespace: str) -> MeshkitError:
    """Return an error with the first line of helm's output as the message and the other lines as the detail."""
    text = error.stderr.decode(errors="replace").strip()
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith(("WARNING:", "level="))]
    _, login, reason = text.partition("getting credentials: ")
    if login:
        return ForbiddenError(
            f"helm can't log in to the cluster: {reason.partition(chr(10))[0]}",
            hint=f"check the login with kubectl: {kubectl(context)} get namespaces",
            scope=context,
        )
    if "https://" in text and LOST.search(text) and "calling webhook" not in text:
        hint = f"check your VPN and proxy, then check access: {kubectl(context)} get namespaces"
        return LostConnectionError("helm lost its connection to the API server", hint, "\n".join(lines), scope=context)
    if isinstance(error, helm_errors.ConnectionError) or any(words in text.lower() for words in UNREACHABLE):
        return UnreachableError("helm can't reach the API server", detail="\n".join(lines), scope=context)
    first = re.sub(r"^Error: (INSTALLATION|UPGRADE) FAILED: |^Error: ", "", lines[0] if lines else "no output")
    hint = find_refusal_hint(text, namespace)
    detail = "\n".join(lines[1:])
    return MeshkitError(f"helm: {first}", hint=hint, detail=detail, scope=context, code="helm_failed")
