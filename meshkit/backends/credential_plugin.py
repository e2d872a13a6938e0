"""Run credential plugins from a kubeconfig's ``exec`` section, such as ``aws eks get-token``, and cache credentials.

The official client has no timeout for plugins, ignores their errors and renews nothing after a 401. Error messages
contain a plugin's stderr without tokens, and never its stdout.
https://kubernetes.io/docs/reference/config-api/client-authentication.v1/
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import weakref
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from meshkit.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.kubernetes import kubectl
from meshkit.platforms.catalog import get_catalog

DEADLINE_S = 30.0
PERSON_S = 300.0
"""Timeouts in seconds. DEADLINE_S is for plugins that can't prompt the user to log in, PERSON_S for those that can."""

LINES_SHOWN = 20
_SECRET = re.compile(r"eyJ[\w-]+\.[\w-]+(\.[\w-]*)?|k8s-aws-v1\.[\w-]+|ya29\.[\w.-]+|[A-Za-z0-9+/_=-]{64,}")
"""A pattern for JSON Web Tokens, tokens of EKS and Google, and other long words that may be tokens."""

_terminal = threading.Lock()
"""A lock that allows only one plugin at a time to prompt the user."""

EARLY = timedelta(seconds=30)
"""The time before its expiration at which a credential is renewed. It covers long requests and clock differences."""

HEADER = "BearerToken"
"""The official client's name for the Authorization header."""


@dataclass(frozen=True)
class Credential:
    """A token, or a client certificate with its key in PEM format."""

    token: str = field(default="", repr=False)
    certificate: str = field(default="", repr=False)
    key: str = field(default="", repr=False)
    expires: datetime | None = None


def run_plugin(
    context: str, spec: Mapping[str, Any], folder: Path, cluster: Mapping[str, Any], *, person: bool
) -> Credential:
    """Run a context's credential plugin and return the credential.

    ``folder`` is the kubeconfig's directory, ``cluster`` is the context's cluster entry, and ``person`` is whether the
    plugin may prompt the user. Raise UsageError if the plugin is missing, UnreachableError after the timeout and
    ForbiddenError if the plugin fails or returns no credential.
    """
    command = str(spec["command"])
    environment = os.environ | {str(item["name"]): str(item["value"]) for item in spec.get("env") or ()}
    program = _find_program(context, command, folder, environment, str(spec.get("installHint") or ""))
    interactive = _is_interactive(context, spec, program, person=person)
    environment["KUBERNETES_EXEC_INFO"] = json.dumps(_create_info(spec, cluster, interactive=interactive))
    argv = [program, *(str(argument) for argument in spec.get("args") or ())]
    if interactive:
        with _terminal:
            code, out, err = _run(context, argv, environment, interactive=True)
    else:
        code, out, err = _run(context, argv, environment, interactive=False)
    if code:
        raise _create_error(context, program, f"failed with exit code {code}", err)
    return _parse(context, program, str(spec["apiVersion"]), out, err)


def _find_program(context: str, command: str, folder: Path, environment: Mapping[str, str], hint: str) -> str:
    """Return the program's path. As in kubectl, relative paths start at the kubeconfig's directory."""
    path = str(folder / command) if os.sep in command else command
    found = shutil.which(path, path=environment.get("PATH"))
    if found:
        return found
    known = get_catalog().plugins.get(Path(command).name)
    install = f"install {path}" if os.sep in command else f"install {command} and put it on PATH"
    raise UsageError(
        f"can't log in: credential plugin {command} from the kubeconfig is not installed or not executable",
        hint=known.install if known else hint or install,
        scope=context,
    )


def _is_interactive(context: str, spec: Mapping[str, Any], program: str, *, person: bool) -> bool:
    """Return whether the plugin can prompt the user on stdin and stderr. Its stdout contains the credential."""
    mode = spec.get("interactiveMode", "IfAvailable")
    terminal = person and sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()
    if mode == "Always" and not terminal:
        raise UsageError(
            f"{Path(program).name} needs a terminal to log in",
            hint=f"log in on a terminal first: {_get_login_command(context, program)}",
            scope=context,
        )
    return terminal and mode != "Never"


def _create_info(spec: Mapping[str, Any], cluster: Mapping[str, Any], *, interactive: bool) -> dict[str, Any]:
    info: dict[str, Any] = {"interactive": interactive}
    if spec.get("provideClusterInfo"):
        info["cluster"] = {key: value for key, value in cluster.items() if key != "extensions"}
        for extension in cluster.get("extensions") or ():
            if extension.get("name") == "client.authentication.k8s.io/exec":
                info["cluster"]["config"] = extension.get("extension")
    return {"apiVersion": spec["apiVersion"], "kind": "ExecCredential", "spec": info}


def _run(context: str, argv: list[str], environment: Mapping[str, str], *, interactive: bool) -> tuple[int, str, str]:
    """Run a plugin and return its exit code, stdout and stderr. Kill the plugin after the timeout."""
    limit = PERSON_S if interactive else DEADLINE_S
    try:
        process = subprocess.Popen(
            argv,
            env=dict(environment),
            stdin=None if interactive else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=None if interactive else subprocess.PIPE,
            start_new_session=not interactive,  # a new session has no terminal
        )
    except OSError as error:
        reason = f"can't start: {(error.strerror or '').lower()}"
        raise _create_error(context, argv[0], reason, "", "install the plugin again") from error
    try:
        out, err = process.communicate(timeout=limit)
    except subprocess.TimeoutExpired as error:
        _end(process, group=not interactive)
        raise UnreachableError(
            f"credential plugin {Path(argv[0]).name} did not finish within {limit:g} s",
            hint=f"run the plugin with kubectl to see what it waits for: {kubectl(context)} get namespaces",
            scope=context,
        ) from error
    except BaseException:
        _end(process, group=not interactive)
        raise
    return process.returncode, out.decode(errors="replace"), (err or b"").decode(errors="replace")


def _end(process: subprocess.Popen[bytes], *, group: bool) -> None:
    if group:
        os.killpg(process.pid, signal.SIGKILL)
    else:
        process.kill()
    for stream in (process.stdout, process.stderr):
        if stream:
            stream.close()
    process.wait()


def _parse(context: str, program: str, version: str, out: str, err: str) -> Credential:
    """Parse the credential in the plugin's output.

    Errors never contain the output, because it can include a credential.
    """
    try:
        answer = json.loads(out)
        status = answer["status"]
        returned = str(answer.get("apiVersion"))
        expires = _parse_time(status.get("expirationTimestamp"))
        credential = Credential(
            str(status.get("token") or ""),
            str(status.get("clientCertificateData") or ""),
            str(status.get("clientKeyData") or ""),
            expires,
        )
    except (ValueError, KeyError, TypeError, AttributeError):
        raise _create_error(context, program, "returned invalid output", err) from None
    if returned != version:
        reason = f"returned API version {_redact(returned)} instead of {version}"
        raise _create_error(context, program, reason, err, "update the plugin, or create the kubeconfig entry again")
    if not credential.token and not (credential.certificate and credential.key):
        raise _create_error(context, program, "returned neither a token nor a client certificate with its key", err)
    return credential


def _parse_time(text: str | None) -> datetime | None:
    """Parse an RFC 3339 time. Raise ValueError if it is invalid."""
    if not text:
        return None
    moment = datetime.fromisoformat(text)
    if moment.tzinfo is None:
        raise ValueError(text)
    return moment


def _create_error(context: str, program: str, what: str, err: str, hint: str = "") -> MeshkitError:
    """Return the error for a failed plugin, with its stderr. By default, the hint is to log in again."""
    lines = [_redact(line.rstrip()) for line in err.splitlines() if line.strip()][:LINES_SHOWN]
    reason = f": {lines[0]}" if lines else ""
    return ForbiddenError(
        f"credential plugin {Path(program).name} {what}{reason}",
        hint=hint or f"log in again: {_get_login_command(context, program)}",
        detail="\n".join(lines[1:]),
        scope=context,
    )


def _get_login_command(context: str, program: str) -> str:
    known = get_catalog().plugins.get(Path(program).name)
    return known.login if known else f"{kubectl(context)} get namespaces"


def _redact(text: str) -> str:
    return _SECRET.sub("...", "".join(c if c.isprintable() else "?" for c in text))


class Login:
    """The credential of one context, which is renewed before it expires. One thread at a time runs the plugin."""

    def __init__(
        self, context: str, spec: Mapping[str, Any], folder: Path, cluster: Mapping[str, Any], *, person: bool
    ) -> None:
        self._context = context
        self._person = person
        self._spec = spec
        self._folder = folder
        self._cluster = cluster
        self._held: Credential | None = None
        self._asked = datetime.now(UTC)
        self._lock = threading.Lock()

    def apply(self, configuration: Any) -> bool:
        """Set a valid credential in the client's configuration. Return whether the client certificate changed."""
        with self._lock:
            if self._held is not None and not self._expires_soon(self._held):
                return False
            self._held = run_plugin(self._context, self._spec, self._folder, self._cluster, person=self._person)
            self._asked = datetime.now(UTC)
            if self._held.token:
                configuration.api_key[HEADER] = f"Bearer {self._held.token}"
            if not self._held.certificate:
                return False
            configuration.cert_file, configuration.key_file = self._write_files(self._held)
            return True

    def discard(self, header: str) -> None:
        """Discard the credential after the API server rejected it, unless another thread has already renewed it.

        ``header`` is the Authorization header of the rejected request.
        """
        with self._lock:
            if self._held and header in ("", f"Bearer {self._held.token}"):
                self._held = None

    def _expires_soon(self, held: Credential) -> bool:
        """Return whether a credential expires within 30 s, or within half of its lifetime if that is shorter."""
        if held.expires is None:
            return False
        return datetime.now(UTC) >= held.expires - min(EARLY, (held.expires - self._asked) / 2)

    def _write_files(self, held: Credential) -> tuple[str, str]:
        """Write the certificate and the key to temporary files for the TLS library. Return their paths."""
        folder = tempfile.mkdtemp(prefix="meshkit-login-")
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        paths = Path(folder, "client.crt"), Path(folder, "client.key")
        for path, content in zip(paths, (held.certificate, held.key), strict=True):
            path.touch(mode=0o600)
            path.write_text(content, encoding="ascii", errors="replace")
        return str(paths[0]), str(paths[1])
