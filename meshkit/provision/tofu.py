"""Run OpenTofu or Terraform so that the end of meshkit never damages their state.

The program runs in its own session and writes to a file, so neither the terminal's signals nor a closed pipe reach it.
It inherits a lock on that file. After meshkit was killed, the program finishes, and the next run waits for the lock.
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
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note, Observer
from meshkit.base.files.private_folder import FILE_MODE, OTHERS, PrivateFolder
from meshkit.base.redaction import remember
from meshkit.clusters.backends.clock import Clock
from meshkit.lab.topology import cache_folder
from meshkit.provision.configuration import dump, escape_template
from meshkit.provision.transcript import Transcript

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
