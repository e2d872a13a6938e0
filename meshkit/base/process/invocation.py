"""Hold the settings of the running command or API call, and add them to the commands in hints.

The settings override environment variables. The command line uses those of the process. Each API call has its own, so
that threads can use different kubeconfigs, and ``call_all`` passes them on to its threads.

Code writes hints without these settings. ``complete_hint`` adds them before a hint is shown, so that a pasted command
reaches the same federation.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass
class Invocation:
    """The settings of a command or an API call. A setting is empty if its default is right."""

    kubeconfig: str = ""
    state_dir: str = ""
    federation: str = ""
    """The federation that commands in hints must name."""
    can_prompt: bool = True
    """Whether login programs may use the terminal."""

    def reset(self) -> None:
        """Restore the default files and the default federation."""
        self.kubeconfig = self.state_dir = self.federation = ""


_process = Invocation()
_call: ContextVar[Invocation] = ContextVar("invocation")


def get() -> Invocation:
    """Return the current settings."""
    return _call.get(_process)


@contextmanager
def use(settings: Invocation) -> Iterator[None]:
    """Use other settings in a ``with`` block."""
    token = _call.set(settings)
    try:
        yield
    finally:
        _call.reset(token)


FEDERATION_COMMANDS = (
    *("federate", "status", "ui", "check", "certificates", "trace", "allow", "deny", "capture", "consul", "upgrade"),
    *("rotate", "promote", "render", "leave", "destroy", "support-bundle", "dns enable", "dns disable", "dns status"),
    *("intentions delete", "intentions list", "intentions"),
    *("failover set", "failover list", "failover delete", "failover"),
    *("probe run", "probe matrix", "probe watch", "probe results", "probe schedule list", "probe schedule delete"),
    *("probe schedule test", "probe schedule", "backup create", "backup(?! inspect)", "ca export", "ca import"),
    *("expose create", "expose list", "expose delete", "expose verify", "expose proxies"),
    *("expose", "drain", "undrain", "shift", "traffic", "site add", "site list", "site remove"),
)
"""Patterns for the commands that select a federation with --federation. Subcommands precede their groups."""

_OTHER_COMMANDS = ("discover", "restore", "recover", "deploy", "up", "down")
_START = r"(?:^|(?<=[:;&] )|(?<=\bwith )|(?<=\b[Rr]un )|(?<=\bthen )|(?<=\band ))"
_MESHKIT = re.compile(
    rf"{_START}meshkit (?P<name>{'|'.join(FEDERATION_COMMANDS)}|{'|'.join(_OTHER_COMMANDS)})(?![-\w])"
    r"(?=(?P<rest>.*?)(?:[,.;:&] |$))",
    re.MULTILINE,
)
_CLIENT = re.compile(r"\b(?:kubectl(?= --context | config )|helm(?= --kube-context ))")


def complete_hint(hint: str) -> str:
    """Return a hint whose commands have the current settings. Keep the options that a command already has."""
    selection = get()
    state = f"MESHKIT_STATE_DIR={shlex.quote(selection.state_dir)} " if selection.state_dir else ""
    kubeconfig = f" --kubeconfig {shlex.quote(selection.kubeconfig)}" if selection.kubeconfig else ""

    def complete_meshkit(found: re.Match[str]) -> str:
        federation = f" --federation {selection.federation}" if selection.federation and _can_select(found) else ""
        files = "" if "--kubeconfig" in found["rest"] else kubeconfig
        return f"{state}meshkit{files} {found['name']}{federation}"

    return _CLIENT.sub(lambda found: found[0] + kubeconfig, _MESHKIT.sub(complete_meshkit, hint))


def _can_select(found: re.Match[str]) -> bool:
    """Return whether a command accepts --federation. A mesh.yaml or a backup already names its federation."""
    words = set(found["rest"].split())
    has_file = found["name"] in ("federate", "render") and words & {"-f", "--file"}
    return not (has_file or words & {"--federation", "--help"} or found["name"] in _OTHER_COMMANDS)
