"""Run OpenTofu or Terraform so that the end of meshkit never damages their state, and read their output.

The program runs in its own session and writes to a file, so neither the terminal's signals nor a closed pipe reach it.
It inherits a lock on that file. After meshkit was killed, the program finishes, and the next run waits for the lock.

With the option ``-json``, each line of the file is an event. A ``Transcript`` collects the events while the program
runs.
https://opentofu.org/docs/internals/machine-readable-ui/
"""

from __future__ import annotations

import fcntl
import getpass
import json
import os
import re
import shutil
import signal
import socket
import subprocess
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Self

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note, Observer
from meshkit.base.files.private_folder import FILE_MODE, OTHERS, PrivateFolder
from meshkit.base.model.changes import Change
from meshkit.base.redaction import remember
from meshkit.clusters.backends.clock import Clock
from meshkit.lab.topology import cache_folder
from meshkit.provision.tofu_configuration import dump, escape_template

ACTIONS = ("create", "update", "replace", "delete")
MAX_OTHER_LINES = 30


class Transcript:
    """What a command has reported so far. Resources are named by their addresses."""

    def __init__(self, program: str, log: Path, scope: str) -> None:
        self.program = program
        self.log = log
        self.scope = scope
        self.code = 0
        self.errors: list[str] = []
        self.changes: list[Change] = []
        self.imports: dict[str, str] = {}
        self.lookups: dict[str, str] = {}
        """The IDs that data sources found, by address without ``data.``."""
        self.outputs: dict[str, Any] = {}
        self.running: dict[str, str] = {}
        self.finished: set[str] = set()
        self._other: deque[str] = deque(maxlen=MAX_OTHER_LINES)
        self._rest = b""

    @property
    def problem(self) -> str:
        """Return the errors of a failed command, one on each line, or an empty string after a success."""
        if self.code < 0:
            return f"killed by signal {-self.code}"
        text = (
            "\n".join(dict.fromkeys(self.errors)) or " ".join(" ".join(self._other).split()) or f"exit code {self.code}"
        )
        return text if self.code else ""

    @property
    def lock(self) -> tuple[str, str] | None:
        """Return the ID and the holder of the state lock that stopped the command."""
        found = re.search(r"Lock Info: ID: ([-\w]+) .*?Who: (\S+)", self.problem)
        return (found[1], found[2]) if found else None

    def feed(self, data: bytes) -> Self:
        """Read more output. The last line may be incomplete."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            try:
                self._take(json.loads(line))
            except (ValueError, KeyError, TypeError):
                self._other.append(line.decode(errors="replace"))
        return self

    def _take(self, event: dict[str, Any]) -> None:
        match event["type"]:
            case "diagnostic" if event["diagnostic"]["severity"] == "error":
                found = event["diagnostic"]
                self.errors.append(" ".join(f"{found['summary']}: {found['detail']}".split()).removesuffix(":"))
            case "planned_change":
                self._take_change(event["change"])
            case "apply_start":
                self.running[event["hook"]["resource"]["addr"]] = event["hook"]["action"]
            case "apply_errored":
                self.running.pop(event["hook"]["resource"]["addr"], None)
            case "apply_complete":
                address = event["hook"]["resource"]["addr"]
                self.running.pop(address, None)
                if not address.startswith("data."):
                    self.finished.add(address)
                elif found_id := event["hook"].get("id_value"):
                    self.lookups[address.removeprefix("data.")] = found_id
            case "outputs":
                self.outputs = event["outputs"]

    def _take_change(self, change: dict[str, Any]) -> None:
        address = change["resource"]["addr"]
        if change.get("importing"):
            self.imports[address] = change["importing"]["id"]
        if change["action"] in ACTIONS:
            why = "tainted" if change.get("reason") == "tainted" else ""
            self.changes.append(Change(change["action"], address, self.scope, why))


PASSPHRASE = "MESHKIT_STATE_PASSPHRASE"  # noqa: S105 - the name of a variable
MIN_PASSPHRASE = 16
INSTALL = "install OpenTofu 1.10 or later from https://opentofu.org/docs/intro/install/, or run: brew install opentofu"
LOG = "last.log"
RUNNING = "running"
PLAN = "plan"
POLL_S = 0.1

_FOREIGN = re.compile(r"TF_(CLI_ARGS.*|VAR_.*|WORKSPACE|DATA_DIR|LOG(_CORE|_PROVIDER)?)")
"""Variables that users set for their own configurations, and that would redirect or change meshkit's."""

_ENCRYPTION = """
key_provider "pbkdf2" "meshkit" { passphrase = %s }
method "aes_gcm" "meshkit" { keys = key_provider.pbkdf2.meshkit }
method "unencrypted" "before" {}
state {
  method = method.aes_gcm.meshkit
  fallback { method = method.unencrypted.before }
}
plan { method = method.aes_gcm.meshkit }
"""


def find_program() -> str:
    """Return the path of ``tofu``, or else of ``terraform``."""
    if found := shutil.which("tofu") or shutil.which("terraform"):
        return str(Path(found).absolute())
    raise MeshkitError("clusters in clouds need tofu or terraform, and neither is installed", hint=INSTALL)


def create_environment(program: str) -> dict[str, str]:
    """Return the program's environment variables. Raise UsageError if the state can't be encrypted as requested."""
    environment = {name: value for name, value in os.environ.items() if not _FOREIGN.fullmatch(name)}
    if "TF_PLUGIN_CACHE_DIR" not in environment:
        cache = cache_folder().absolute() / "providers"
        cache.mkdir(parents=True, exist_ok=True)
        # Without the second variable, each new cluster would download its provider again.
        environment |= {"TF_PLUGIN_CACHE_DIR": str(cache), "TF_PLUGIN_CACHE_MAY_BREAK_DEPENDENCY_LOCK_FILE": "1"}
    if passphrase := environment.pop(PASSPHRASE, "").rstrip("\r\n"):
        remember(passphrase)
        if Path(program).name != "tofu":
            raise UsageError(f"{PASSPHRASE} is set, but Terraform can't encrypt its state", hint=INSTALL)
        if len(passphrase) < MIN_PASSPHRASE:
            raise UsageError(f"{PASSPHRASE} is too short", hint=f"use at least {MIN_PASSPHRASE} characters")
        environment["TF_ENCRYPTION"] = _ENCRYPTION % escape_template(json.dumps(passphrase, ensure_ascii=False))
    return environment | {"TF_IN_AUTOMATION": "1", "TF_INPUT": "0", "CHECKPOINT_DISABLE": "1"}


@dataclass(frozen=True)
class Workspace:
    """A private folder with a root module. Canceling ``clock`` interrupts the running command."""

    path: Path
    scope: str
    backend: Mapping[str, object] | None
    clock: Clock
    observe: Observer

    def configure(self, files: Mapping[str, str]) -> None:
        """Replace the configuration, after the command of a killed run has ended."""
        folder = PrivateFolder(self.path)
        folder.write("backend.tf.json", dump({"terraform": {"backend": self.backend or {"local": {}}}}).encode())
        with self._lock_log():
            for old in (*self.path.glob("*.tf"), *self.path.glob("*.tf.json")):
                if old.name not in {*files, "backend.tf.json"}:
                    folder.delete(old.name)
            for name, text in files.items():
                folder.write(name, text.encode())

    def initialize(self) -> Transcript:
        """Install the provider and connect to the back end."""
        done = self.run("init", "-json", "-reconfigure")
        return self.run("init", "-json", "-reconfigure", "-upgrade") if "init -upgrade" in done.problem else done

    def run(self, *arguments: str, watch: Callable[[Transcript], None] = lambda _: None) -> Transcript:
        """Run a command and return its output, also if it fails. ``watch`` receives the output so far."""
        if arguments[0] in ("init", "output"):  # they take no lock
            return self._run(arguments, watch)
        marker = self.path / RUNNING
        was_killed = marker.exists()
        marker.touch(FILE_MODE)
        done = self._run(arguments, watch)
        if was_killed and done.lock and done.lock[1] == f"{getpass.getuser()}@{socket.gethostname()}":
            self.observe(Note("releasing the state lock of a killed run", self.scope))
            self._run(("force-unlock", "-force", done.lock[0]), watch)
            done = self._run(arguments, watch)
        if done.code >= 0:
            marker.unlink()
        return done

    def _run(self, arguments: tuple[str, ...], watch: Callable[[Transcript], None]) -> Transcript:
        self.clock.sleep(0)  # start nothing after Ctrl-C
        program = find_program()
        transcript = Transcript(Path(program).name, self.path / LOG, self.scope)
        with self._lock_log() as log, transcript.log.open("rb") as reader:
            log.truncate(0)
            try:
                process = subprocess.Popen(
                    [program, *arguments[0].split(), "-no-color", *arguments[1:]],
                    cwd=self.path,
                    env=create_environment(program),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                    umask=OTHERS,
                )
            except OSError as error:
                raise MeshkitError(f"can't start {program}: {error}", hint=INSTALL, scope=self.scope) from error
            transcript.code = self._supervise(process, lambda: watch(transcript.feed(reader.read())))
            return transcript.feed(reader.read() + b"\n")

    def _supervise(self, process: subprocess.Popen[bytes], report: Callable[[], None]) -> int:
        try:
            while process.poll() is None:
                report()
                self.clock.sleep(POLL_S)
        except BaseException:
            process.send_signal(signal.SIGINT)  # only once: after a second signal, part of the state is lost
            process.wait()
            raise
        if process.returncode < 0:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)  # providers outlive a killed program
        return process.returncode

    def _lock_log(self) -> IO[bytes]:
        is_reported = False
        while True:
            log = os.fdopen(os.open(self.path / LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, FILE_MODE), "ab")
            with suppress(BlockingIOError):
                fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return log
            log.close()
            if not is_reported:
                self.observe(Note(f"waiting for OpenTofu to finish an earlier run, see {self.path / LOG}", self.scope))
                is_reported = True
            self.clock.sleep(POLL_S)
