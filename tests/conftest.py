"""Provide fixtures and settings for all unit tests."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from fakes import saved_federations
from fakes.federation import FakeFederation
from meshkit.base import redaction
from meshkit.base.pod import log
from meshkit.base.process import file_limit, invocation
from meshkit.mesh.federation import backup_archive
from meshkit.mesh.pki import authority

GOLDEN = Path(__file__).parent / "golden"
UPDATE = "MESHKIT_UPDATE_GOLDEN"

# A deadline would fail on a busy machine, and random examples could fail because of unrelated changes.
UNCHECKED = [HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
settings.register_profile("meshkit", deadline=None, derandomize=True, suppress_health_check=UNCHECKED)
settings.register_profile("thorough", deadline=None, max_examples=2000, suppress_health_check=UNCHECKED)
settings.load_profile("meshkit")

# Background processes ignore SIGINT, so tests of Ctrl-C would never end.
signal.signal(signal.SIGINT, signal.default_int_handler)

if sys.platform != "linux":
    file_limit.raise_limit()  # some tests open more than the 256 files that macOS allows by default


def pytest_collection_finish() -> None:
    """Exclude existing objects from garbage collection, and keep each pytest worker on one core.

    This saves CPU time, because the many short threads would otherwise pass Python's global lock between cores.
    """
    gc.freeze()
    if (worker := os.environ.get("PYTEST_XDIST_WORKER")) and sys.platform == "linux":
        cores = sorted(os.sched_getaffinity(0))
        os.sched_setaffinity(0, {cores[int(worker.removeprefix("gw")) % len(cores)]})


@pytest.fixture(scope="module", autouse=True)
def collect_garbage() -> Iterator[None]:
    """Make a module's unclosed files and sockets fail that module, and not a random later test."""
    yield
    gc.collect()


@pytest.fixture(scope="session", autouse=True)
def stable_examples() -> Iterator[None]:
    """Keep the constants of imported modules out of derandomized examples, because any change would alter them.

    Hypothesis has no setting for this.
    """
    with pytest.MonkeyPatch.context() as patch:
        if settings().derandomize:
            patch.setattr(providers, "_get_local_constants", providers.Constants)
        yield


@pytest.fixture(scope="session", autouse=True)
def save_federations(tmp_path_factory):
    """Create the federations of which tests get copies."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHKIT_CONFIG_DIR", str(tmp_path_factory.mktemp("config")))
        saved_federations.save(patch, tmp_path_factory.mktemp("federations"))


@pytest.fixture
def golden() -> Callable[[str, str], None]:
    """Return a function that compares a text with a file in tests/golden.

    If MESHKIT_UPDATE_GOLDEN is set, the function writes the file.
    """

    def compare(name: str, text: str) -> None:
        path = GOLDEN / name
        if os.environ.get(UPDATE) == "1":
            path.write_text(text, encoding="utf-8")
        assert path.exists(), f"{UPDATE}=1 pytest writes {path.name}"
        assert text == path.read_text(encoding="utf-8"), f"{UPDATE}=1 pytest updates {path.name} if this is meant"

    return compare


@pytest.fixture(autouse=True)
def state_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give each test its own state and configuration directories, and return the path of the first."""
    root = tmp_path / "state"
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(root))
    monkeypatch.setenv("MESHKIT_CONFIG_DIR", str(tmp_path / "config"))
    return root


@pytest.fixture(autouse=True)
def default_selection() -> Iterator[None]:
    """Keep the federation that a test's command has selected out of the hints of later tests."""
    yield
    invocation.get().reset()


@pytest.fixture(autouse=True)
def no_remembered_secrets() -> None:
    """Keep the secrets of earlier tests, which may be ordinary words, from being redacted in this test."""
    redaction.forget_all()


@pytest.fixture(autouse=True)
def logged_bugs(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[BaseException]]:
    """Fail the test if a program for pods logs a bug. A test that expects bugs removes them from this list."""
    errors: list[BaseException] = []

    class RecordingLog(log.BugLog):
        def add(self, task: str, error: BaseException) -> None:
            errors.append(error)
            super().add(task, error)

    monkeypatch.setattr(log, "_BUGS", RecordingLog())
    yield errors
    if errors:
        raise BaseExceptionGroup("the test has logged unexpected bugs", errors)


@pytest.fixture(autouse=True)
def fast_key_derivation(monkeypatch: pytest.MonkeyPatch) -> None:
    """Speed up the encryption of backups and CA keys, whose key derivation is slow to protect passphrases."""
    monkeypatch.setitem(backup_archive.SCRYPT, "n", 2)
    monkeypatch.setitem(authority.SCRYPT_COSTS, "n", 2)


@pytest.fixture
def world() -> FakeFederation:
    """Return two new clusters."""
    return FakeFederation()


@pytest.fixture
def mesh() -> FakeFederation:
    """Return a federation of two clusters, without the events of its installation."""
    return saved_federations.federate(FakeFederation())


@pytest.fixture
def official() -> FakeFederation:
    """Return a federation of two clusters with the official chart, without the events of its installation."""
    return saved_federations.federate(FakeFederation(), "official")


@pytest.fixture
def zombie_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make each signal to a process group report EPERM, as macOS does if the group has only zombies."""
    send_signal = os.killpg

    def send_and_fail(group: int, number: int) -> None:
        send_signal(group, number)
        raise PermissionError

    monkeypatch.setattr(os, "killpg", send_and_fail)
