"""Run unchanged servers and their clients, directly and through the proxies."""

import hashlib
import shutil
import signal
import subprocess
from contextlib import contextmanager

from datapath.mesh import WAIT_S, wait_for
from ports import reserve_port

from linux_only import require_programs

HOST = "127.0.0.1"
MB = 1_000_000
TOOLS_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C"}
"""Without the user's variables, no client takes another host, a proxy or a language from them."""


def _require_program(command):
    """Require the program of a command, which can begin with options of setpriv."""
    program = next(word for word in command if not str(word).startswith("--"))
    require_programs(program, path=TOOLS_ENVIRONMENT["PATH"])


@contextmanager
def start(*command, stop=signal.SIGKILL, **options):
    """Run a program in the background. It gets ``stop`` when the context exits or the test is killed."""
    _require_program(command)
    argv = ["setpriv", f"--pdeathsig={stop.name}", *map(str, command)]
    with subprocess.Popen(argv, env=TOOLS_ENVIRONMENT, **{"stdin": subprocess.DEVNULL} | options) as process:
        try:
            yield process
        finally:
            process.send_signal(stop)


def start_client(*command, **options):
    """Run a client whose output the test reads. A time limit ends it, so that no read waits forever."""
    _require_program(command)
    limited = ["timeout", "--foreground", WAIT_S, "setpriv", "--pdeathsig=KILL", *command]
    return start(*limited, stdout=subprocess.PIPE, **options)


def run(*command, data=b"", **options):
    """Return the output of a program that gets ``data`` as its input and must succeed."""
    with start(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options) as process:
        output, errors = process.communicate(data, WAIT_S)
    assert process.returncode == 0, errors.decode()
    return output


@contextmanager
def serve(port, *command, **options):
    """Run a server, and wait until it listens. Doesn't connect, because some servers accept only one connection."""
    with start(*command, **options) as process:

        def is_listening():
            assert process.poll() is None, f"{command} exited"
            return bool(run("ss", "-Hltn", f"src {HOST}:{port}"))

        wait_for(is_listening, f"the start of {command}")
        yield process


@contextmanager
def serve_redis(folder, *options):
    """Run Redis in a new folder, and yield its port. Debian's redis-server is a link to redis-check-rdb."""
    port = reserve_port()
    require_programs("redis-check-rdb")
    folder.mkdir()
    program = folder / "redis-server"
    program.symlink_to(shutil.which("redis-check-rdb"))
    settings = ["--bind", HOST, "--port", port, "--save", "", "--repl-diskless-sync-delay", 0, "--loglevel", "warning"]
    with serve(port, program, *settings, *options, cwd=folder):
        yield port


def call_redis(port, *arguments, data=b""):
    return run("redis-cli", "-h", HOST, "-p", port, *arguments, data=data)


def get_digest(data):
    return hashlib.sha256(data).hexdigest()


def read_digest(stream):
    return hashlib.file_digest(stream, "sha256").hexdigest()


@contextmanager
def expose(mesh, name, protocol, port, options=None, *, client_resets=0, server_resets=0, **others):  # noqa: PLR0913
    """Yield a server's own port and the exposed one. Afterwards, require that the proxies have counted no failure.

    A program that closes a socket with unread data resets the connection, also without proxies. Timing decides that,
    so the ``resets`` are maximums.
    """
    yield port, mesh.expose(name, protocol, options, eks=port, **others)
    key = mesh.get_key(name)
    for pod in mesh.pods.values():
        wait_for(lambda pod=pod: not any(f".{key}" in each for each in pod.read()["open"]), f"the end of {name}")
    counts = mesh.count(name)
    assert counts["requests"]
    assert counts["errors"] == 0
    assert counts["resets"] <= client_resets + server_resets
