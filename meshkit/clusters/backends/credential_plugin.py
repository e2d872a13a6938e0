"""Run credential plugins from a kubeconfig's ``exec`` section, such as ``aws eks get-token``, and cache credentials.

A plugin runs with a timeout and a limit for its output, and only one plugin at a time may prompt the user.
``PluginLogin`` runs it again shortly before the credential expires, or after the API server has rejected it.

Errors never contain a plugin's stdout. They contain its stderr, which explains most failed logins. But plugins also
print secrets there, so only words that look like language remain.
https://kubernetes.io/docs/reference/config-api/client-authentication.v1/
"""

from __future__ import annotations

import base64
import json
import os
import re
import selectors
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Mapping
from contextlib import nullcontext, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from meshkit.base import redaction
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.base.yaml import yaml_loader
from meshkit.base.yaml.kubeconfig_yaml import SECRET_NAME
from meshkit.clusters.backends.kubeconfig_files import Entry
from meshkit.clusters.backends.static_credentials import CONTROL_CHARACTER, Credential, create_entry_error, read_data

DEADLINE_S = 30.0
PERSON_S = 300.0
"""Timeouts in seconds. DEADLINE_S is for plugins that can't prompt the user to log in, PERSON_S for those that can."""

_VERSION = re.compile(r"client\.authentication\.k8s\.io/v\d(alpha\d|beta\d)?")

_terminal = threading.Lock()
"""A lock that allows only one plugin at a time to prompt the user."""

EARLY = timedelta(seconds=30)
"""The time before its expiration at which a credential is renewed. It covers long requests and clock differences."""


def run_plugin(context: str, user: Entry, cluster: Entry, *, person: bool) -> Credential:
    """Run a user's credential plugin and return the credential. ``person`` is whether the plugin may prompt the user.

    Raise UsageError if the plugin is missing, UnreachableError after the timeout and ForbiddenError if the plugin
    fails or returns no credential.
    """
    spec = user.fields["exec"]
    variables = {item["name"]: item.get("value", "") for item in spec.get("env", ())}
    program = _find_program(context, user, variables.get("PATH"))
    interactive = _is_interactive(context, spec, program, person=person)
    info = json.dumps(_create_info(context, spec, cluster, interactive=interactive))
    argv = [program, *spec.get("args", ())]
    environment = os.environ | variables | {"KUBERNETES_EXEC_INFO": info}
    with _terminal if interactive else nullcontext():
        code, out, err = _run(context, argv, environment, interactive=interactive)
    secrets = _find_secrets(argv, environment)
    redaction.remember(*secrets)
    lines = redact_stderr(err, out, secrets)
    if code:
        raise _create_error(context, program, f"failed with exit code {code}", lines)
    return _parse(context, program, spec["apiVersion"], out, lines)


def _find_secrets(argv: list[str], environment: Mapping[str, str]) -> list[str]:
    """Return the values of variables and options whose names suggest a secret."""
    options = [*pairwise(argv), *(word.partition("=")[::2] for word in argv)]
    named = [*environment.items(), *(option for option in options if option[0].startswith("-"))]
    return [value for name, value in named if SECRET_NAME.search(name) and not value.startswith("-")]


def _find_program(context: str, user: Entry, own_path: str | None) -> str:
    """Return the program's path. ``own_path`` is the variable PATH in the plugin's ``env``."""
    command = user.fields["exec"]["command"]
    path = str(user.resolve(command)) if os.sep in command else command
    if found := shutil.which(path) or shutil.which(path, path=own_path):
        return found
    if " " in command:  # the rest of a command line can contain secrets
        reason = "exec.command contains a space, and no program has this name"
        raise create_entry_error(context, reason, "correct the program's path, and move its arguments to exec.args")
    known = get_catalog().plugins.get(Path(command).name)
    install = f"install {path}" if os.sep in command else f"install {command} and put it on PATH"
    raise UsageError(
        f"can't log in: credential plugin {command} from the kubeconfig is not installed or not executable",
        hint=known.install if known else user.fields["exec"].get("installHint") or install,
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


def _create_info(context: str, spec: Mapping[str, Any], cluster: Entry, *, interactive: bool) -> dict[str, Any]:
    info: dict[str, Any] = {"interactive": interactive}
    if spec.get("provideClusterInfo"):
        ca = base64.b64encode(read_data(context, cluster, "certificate-authority")).decode()
        fields = {**cluster.fields, "certificate-authority-data": ca, "certificate-authority": "", "extensions": ()}
        info["cluster"] = {key: value for key, value in fields.items() if value} | {"config": None}
        for extension in cluster.fields.get("extensions", ()):
            if extension.get("name") == "client.authentication.k8s.io/exec":
                info["cluster"]["config"] = extension.get("extension")
    return {"apiVersion": spec["apiVersion"], "kind": "ExecCredential", "spec": info}


def _run(
    context: str, argv: list[str], environment: Mapping[str, str], *, interactive: bool
) -> tuple[int, bytes, bytes]:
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
        raise _create_error(context, program=argv[0], what=reason, lines=[], hint="install the plugin again") from None
    try:
        out, err = _read_output(process, limit)
    except subprocess.TimeoutExpired:
        raise UnreachableError(
            f"credential plugin {Path(argv[0]).name} did not finish within {limit:g} s",
            hint=f"run the plugin with kubectl to see what it waits for: {kubectl(context)} get namespaces",
            scope=context,
        ) from None
    except TooLargeError:
        reason = f"printed more than the limit of {MAX_OUTPUT_BYTES >> 20} MiB"
        raise _create_error(context, program=argv[0], what=reason, lines=[]) from None
    finally:
        _end(process, group=not interactive)
    return process.returncode, out, err


def _end(process: subprocess.Popen[bytes], *, group: bool) -> None:
    """Kill a plugin unless it has ended, and close its pipes."""
    if process.returncode is None:
        with suppress(ProcessLookupError, PermissionError):  # macOS reports EPERM for zombies
            (os.killpg if group else os.kill)(process.pid, signal.SIGKILL)
    for stream in (process.stdout, process.stderr):
        if stream:
            stream.close()
    process.wait()


def _parse(context: str, program: str, version: str, out: bytes, err: list[str]) -> Credential:
    """Parse the credential in the plugin's output, which is JSON or YAML. Errors never contain the output."""
    credential = None
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        answer = yaml_loader.load(out, yaml_loader.Limits())
        status = answer["status"]
        returned = str(answer.get("apiVersion"))
        names = ("token", "clientCertificateData", "clientKeyData")
        token, certificate, key = (status.get(name) or "" for name in names)
        if not CONTROL_CHARACTER.search(token):
            expires = _parse_time(status.get("expirationTimestamp"))
            credential = Credential(token and f"Bearer {token.strip()}", certificate.encode(), key.encode(), expires)
    if credential is None:
        raise _create_error(context, program, "returned invalid output", err)
    if returned != version:
        shown = f"API version {returned}" if _VERSION.fullmatch(returned) else "another API version"
        hint = "update the plugin, or create the kubeconfig entry again"
        raise _create_error(context, program, f"returned {shown} instead of {version}", err, hint)
    if not credential.header and not (credential.certificate and credential.key):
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


def _create_error(context: str, program: str, what: str, lines: list[str], hint: str = "") -> MeshkitError:
    """Return the error for a failed plugin, with the lines of its stderr. The default hint is to log in again."""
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


class PluginLogin:
    """The credential of a plugin, which is renewed before it expires."""

    def __init__(self, context: str, user: Entry, cluster: Entry, *, person: bool) -> None:
        """Check the user's ``exec`` section, or raise UsageError."""
        spec = user.fields["exec"]
        if not spec.get("command"):
            raise create_entry_error(context, "exec has no command")
        if not _VERSION.fullmatch(spec.get("apiVersion", "")):
            raise create_entry_error(context, "exec.apiVersion must be client.authentication.k8s.io/v1 or v1beta1")
        if any(not item.get("name") or "=" in item["name"] for item in spec.get("env", ())):
            raise create_entry_error(context, "a variable in exec.env has no valid name")
        self._run = partial(run_plugin, context, user, cluster, person=person)
        self._held: Credential | None = None
        self._asked = datetime.now(UTC)

    def get(self) -> Credential:
        """Return the credential. Run the plugin if the credential is missing or expires soon."""
        if self._held is None or self._expires_soon(self._held):
            self._held = self._run()
            self._asked = datetime.now(UTC)
        return self._held

    def discard(self, rejected: Credential) -> bool:
        """Run the plugin again for the next request."""
        if self._held == rejected:  # otherwise, another thread has already renewed it
            self._held = None
        return True

    def _expires_soon(self, held: Credential) -> bool:
        """Return whether a credential expires within 30 s, or within half of its lifetime if that is shorter."""
        if held.expires is None:
            return False
        return datetime.now(UTC) >= held.expires - min(EARLY, (held.expires - self._asked) / 2)


MAX_OUTPUT_BYTES = 1 << 20
"""The maximum size of a plugin's stdout and of its stderr. A credential has a few kilobytes."""

LINES_SHOWN = 20
LINE_LENGTH = 500
HIDDEN = "..."

_PEM = re.compile(r"-----BEGIN .*?(-----END [^\n]*|\Z)", re.DOTALL)
_LABELED = re.compile(
    r"""((?:token|secret|passw(?:or)?d|key|credentials?|authorization)\w{0,20}["']?(?:=|: ?(?=["'])|: (?=\S+$))"""
    r"""|\b(?:pass(?:word|wd|phrase|code)|secret|pin|otp)(?:: ?|=| (?=["']))"""
    r"""|\b(?:bearer|basic) |://(?=[^\s/]*@))(?:"[^"]*"|'[^']*'|[^\s@]+)""",
    re.IGNORECASE,
)
_LONG_WORD = re.compile(r"[\w+/=~-][\w+/=~.-]{10,}[\w+/=~-]")
_HARMLESS = re.compile(
    r"[A-Z]?[a-z]{1,19}|[A-Z]{0,4}([A-Z][a-z]{1,15}){2,6}|AADSTS\d+|--[a-z-]+|[a-z]{2,12}_[a-z]{2,12}"
    r"|//[a-z.-]+(/[a-z.-]*)*|(/[a-z._]{1,15})+|[a-z]{1,15}(\.[a-z]{1,15})+"
)
"""A pattern for long words that explain an error: plain words, names of errors, options, simple URLs and paths."""

_COLOR = re.compile(r"\x1b\[[0-9;]*m")
_PRINTED_TOKEN = re.compile(r"""token["']?\s*:\s*["']?([^\s"',}]+)""", re.IGNORECASE)
_SHORT_WORD = re.compile(r"\w[\w!#$%&*+^~-]{2,}\w")
_PLAIN_PART = re.compile(
    r"[a-z]*|[A-Z]+|(?:[a-z]{2,}|[A-Z]{0,4})(?:[A-Z][a-z]{2,})*(?:I[Dd]|URL)?|\d{1,5}s?|AADSTS\d+"
    r"|(?i:x509|oauth2|k8s|ec2|ipv[46]|http2|python3|base64|sha256|v\d(?:(?:alpha|beta)\d)?)"
)
"""A pattern for the parts of a word between dashes or underscores. Other mixes of characters could be passwords."""


class TooLargeError(Exception):
    """A plugin has printed more than MAX_BYTES."""


def _read_output(process: subprocess.Popen[bytes], timeout_s: float) -> tuple[bytes, bytes]:
    """Return a process's stdout and stderr after it has ended. Raise TimeoutExpired or TooLargeError."""
    end = time.monotonic() + timeout_s
    out = bytearray()
    err = bytearray()
    with selectors.DefaultSelector() as selector:
        for stream, buffer in ((process.stdout, out), (process.stderr, err)):
            if stream:
                selector.register(stream, selectors.EVENT_READ, buffer)
        while selector.get_map():
            if (left := end - time.monotonic()) <= 0:
                raise subprocess.TimeoutExpired("plugin", timeout_s)
            for key, _ in selector.select(left):
                if not (part := os.read(key.fd, 1 << 16)):
                    selector.unregister(key.fileobj)
                key.data.extend(part)
            if max(len(out), len(err)) > MAX_OUTPUT_BYTES:
                raise TooLargeError
    process.wait(max(0.0, end - time.monotonic()))
    return bytes(out), bytes(err)


def redact_stderr(stderr: bytes, stdout: bytes = b"", secrets: Iterable[str] = ()) -> list[str]:
    """Return the first lines of a plugin's stderr without known secrets and without words that could be secrets.

    ``secrets`` and the first token in ``stdout`` are hidden however short they are.
    """
    text = _COLOR.sub("", stderr.decode(errors="replace").replace("\0", ""))
    text = redaction.replace_remembered(text, lambda _: HIDDEN)
    printed = _PRINTED_TOKEN.findall(stdout.decode(errors="replace"))[:1]
    for secret in sorted({*secrets, *printed}, key=len, reverse=True):
        if secret.strip() and len(secret) <= LINE_LENGTH:
            text = re.sub(rf"(?<![^\W_]){re.escape(secret)}(?![^\W_])", HIDDEN, text)
    lines = [line.rstrip() for line in _PEM.sub(HIDDEN, text).splitlines() if line.strip()]
    return [_redact_line(line) for line in lines[:LINES_SHOWN]]


def _redact_line(line: str) -> str:
    if len(line) > LINE_LENGTH:
        line = f"{line[:LINE_LENGTH].rpartition(' ')[0]} {HIDDEN}"
    line = _LABELED.sub(rf"\1{HIDDEN}", line)
    line = _LONG_WORD.sub(lambda word: word[0] if _HARMLESS.fullmatch(word[0]) else HIDDEN, line)
    line = _SHORT_WORD.sub(lambda word: word[0] if _is_plain(word[0]) else HIDDEN, line)
    line = line.replace(HIDDEN * 2, HIDDEN)
    return "".join(character if character.isprintable() else "?" for character in line)


def _is_plain(word: str) -> bool:
    """Return whether a word looks like language, a small number or the name of an error."""
    is_foreign = word.isalpha() and not word.isascii()
    return is_foreign or all(map(_PLAIN_PART.fullmatch, re.split(r"[-_]", word)))
