"""Read the output of OpenTofu's option ``-json``, which has one event on each line.

https://opentofu.org/docs/internals/machine-readable-ui/
"""

from __future__ import annotations

import json
import re
from collections import deque
from pathlib import Path
from typing import Any, Self

from meshkit.base.model.changes import Change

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
