"""Prepare two clusters for tests of the official chart, either lab clusters or existing ones.

Without a chart or images, all tests are skipped. The tests run in order on one federation. They first federate by hand
to measure the time. Then they use meshkit to federate, check, upgrade, destroy and federate again. Each test can also
run alone.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from types import FrameType

import pytest
from hashicorp import apps, byhand, images
from hashicorp.given import WITHOUT_CHART, Given, WrongError, given
from hashicorp.pair import FIREWALL, Official, open_lab, users_kubeconfig
from lab_clusters import WAN

WRONG = 2
"""Exit code if an environment variable is invalid or a cluster can't be used."""

FIGURES = pytest.StashKey[dict[str, float]]()


@pytest.fixture(scope="session")
def has() -> Given:
    """Return the settings from the environment variables. Skip all tests if no chart is set."""
    try:
        found = given()
    except WrongError as error:
        pytest.exit(str(error), returncode=WRONG)
    if found is None:
        pytest.skip(WITHOUT_CHART)
    return found


@pytest.fixture(scope="session", autouse=True)
def stopped_cleanly() -> Iterator[None]:
    """End the tests on SIGTERM and SIGHUP as on Ctrl-C, so that clusters are removed."""
    before = {number: signal.signal(number, _interrupt) for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.fixture(scope="session")
def official(has: Given, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Official]:
    """Return two clusters without Consul that can run the chart's images."""
    folder = tmp_path_factory.mktemp("official")
    if has.contexts:
        yield from _given_clusters(Official(has.contexts, users_kubeconfig(), folder / "state", has))
        return
    made = open_lab(has, folder, has.clusters)
    made.meshkit("lab", "down", *made.names, check=False)  # from a run that was killed
    try:
        made.meshkit("lab", "up", *made.names, *WAN, *FIREWALL)
        if has.images:
            made.meshkit("lab", "load", *map(str, has.images), *_only(made.names))
        images.ensure(made)
        yield made
    finally:
        made.meshkit("lab", "down", *made.names)


@pytest.fixture(scope="module")
def bystander(official: Official) -> Iterator[None]:
    """Let other workloads use both clusters during a module. Fail at its end if one of their attempts failed."""
    with official.watch_bystanders():
        yield


@pytest.fixture(scope="session")
def by_hand(official: Official, request: pytest.FixtureRequest) -> float:
    """Federate by hand, return the seconds that this takes, and remove the federation."""
    try:
        took = byhand.federate(official, byhand.authority())
    finally:
        byhand.remove(official)
    _figures(request)["by hand"] = took
    return took


@pytest.fixture(scope="session")
def federated(official: Official, request: pytest.FixtureRequest) -> Iterator[dict[str, float]]:
    """Federate with the official chart and return the seconds of each step."""
    begin = time.monotonic()
    result = official.federate()
    _figures(request)["meshkit federate"] = time.monotonic() - begin
    yield {step["name"]: step["seconds"] for step in result["steps"]}
    official.meshkit("destroy", "--yes", check=False)


@pytest.fixture(scope="session")
def shop(official: Official, federated: dict[str, float]) -> Iterator[None]:
    """Start a client in the primary and a web server in the secondary."""
    del federated
    try:
        apps.start(official)
        yield
    finally:
        apps.stop(official)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print why tests were skipped, and the durations of both ways to federate with their ratio."""
    for reason in {str(report.longrepr[2]) for report in terminalreporter.getreports("skipped")}:
        terminalreporter.write_line(reason)
    figures = config.stash.get(FIGURES, {})
    for name, seconds in figures.items():
        terminalreporter.write_line(f"{name}: {seconds:.1f} s")
    if len(figures) == 2:
        by_hand, federate = figures["by hand"], figures["meshkit federate"]
        terminalreporter.write_line(f"ratio: {federate / by_hand:.2f} (at most {byhand.MAX_RATIO})")


def _figures(request: pytest.FixtureRequest) -> dict[str, float]:
    return request.config.stash.setdefault(FIGURES, {})


def _given_clusters(official: Official) -> Iterator[Official]:
    """Yield existing clusters, and fail if they contain Consul."""
    for context in official.names:
        there = list(official.leftovers(context))
        if there:
            text = f"{context} holds a Consul, or what is left of one: {', '.join(there[:5])}"
            pytest.exit(text, returncode=WRONG)
    images.ensure(official)
    yield official


def _only(names: tuple[str, ...]) -> Iterator[str]:
    for name in names:
        yield from ("--cluster", name)


def _interrupt(number: int, frame: FrameType | None) -> None:
    del number, frame
    raise KeyboardInterrupt
