"""Run the command line in this process, with fake clusters."""

from __future__ import annotations

import functools
import signal
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar
from unittest import mock

import pytest
import typer

from fakes import evidence
from fakes.backends import replace_backends
from fakes.promotions import Team
from meshkit.cli import app, console

T = TypeVar("T")

build_parser_once = functools.cache(typer.main.get_command)
"""Building the parser for each call would take a tenth of the unit tests' CPU time."""


@dataclass(frozen=True)
class Result:
    """The exit code and the output of a command."""

    code: int
    out: str
    err: str


Meshkit = Callable[..., Result]


@pytest.fixture
def meshkit(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> Iterator[Meshkit]:
    """Return a function that runs a command. The kubeconfig does not exist."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}
    for name in ("NO_COLOR", "MESHKIT_CA_PASSPHRASE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))

    def call(*arguments: str) -> Result:
        monkeypatch.setattr(sys, "argv", ["meshkit", *arguments])
        with mock.patch("typer.main.get_command", build_parser_once), pytest.raises(SystemExit) as ended:
            app.main()
        printed = capsys.readouterr()
        return Result(int(ended.value.code or 0), printed.out, printed.err)

    yield call
    for number, handler in handlers.items():
        signal.signal(number, handler)
    console.settings.reset()


@pytest.fixture
def world(monkeypatch):
    return replace_backends(monkeypatch)


@pytest.fixture
def create_team(meshkit, monkeypatch, tmp_path_factory):
    """Return a function that creates a new federation of three fake clusters."""
    return lambda: Team(replace_backends(monkeypatch), meshkit, monkeypatch, tmp_path_factory.mktemp("team"))


@pytest.fixture
def team(create_team):
    return create_team()


@pytest.fixture
def healthy_gateways(monkeypatch):
    """Let the trace between the mesh probes succeed. The fake clusters have no Envoys that could answer it."""
    monkeypatch.setattr("meshkit.diagnosis.trace.exposed.collect.exposed_tracer.Trace", lambda *_: evidence.healthy)
