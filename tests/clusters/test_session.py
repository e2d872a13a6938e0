"""Test waiting for conditions, and calls that run for all datacenters."""

from __future__ import annotations

from itertools import pairwise

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import CombinedError, DeadlineError, MeshkitError, UnreachableError
from meshkit.base.events import Progress
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.clock import CancelledRunError


def fail_in(*names: str) -> object:
    """Return a function that fails in some datacenters, and returns the name in the others."""

    def work(dc: Datacenter) -> str:
        if dc.name in names:
            raise MeshkitError(f"{dc.name} is broken")
        return dc.name

    return work


def test_each_returns_results_by_datacenter(world: FakeFederation) -> None:
    assert world.context().each(lambda dc: dc.context) == {"aks": "aks", "eks": "eks"}
    assert world.context().each(lambda dc: dc.context, ()) == {}


@pytest.mark.parametrize(
    ("broken", "message", "parts"),
    [
        pytest.param(("eks",), "eks is broken", [], id="one error"),
        pytest.param(
            ("aks", "eks"), "2 of 2 datacenters failed", ["aks is broken", "eks is broken"], id="several errors"
        ),
    ],
)
def test_each_raises_all_errors(world: FakeFederation, broken: tuple[str, ...], message: str, parts: list[str]) -> None:
    with pytest.raises(MeshkitError) as raised:
        world.context().each(fail_in(*broken))  # type: ignore[arg-type]
    assert raised.value.message == message
    assert [e.message for e in getattr(raised.value, "errors", ())] == parts
    assert isinstance(raised.value, CombinedError) is bool(parts)


def test_each_raises_same_error_once(world: FakeFederation) -> None:
    def work(dc: Datacenter) -> None:
        raise MeshkitError("the CA key is encrypted", hint=f"hint for {dc.name}")

    with pytest.raises(MeshkitError, match=r"^the CA key is encrypted$"):
        world.context().each(work)


def test_interrupt_ends_waits_in_other_datacenters(world: FakeFederation) -> None:
    context = world.context(timeout_s=1e9)
    waiting = []

    def work(dc: Datacenter) -> None:
        if dc.name == "aks":
            raise KeyboardInterrupt
        try:
            context.wait("task", dc.name, lambda: "not yet")
        except CancelledRunError:
            waiting.append(dc.name)
            raise

    with pytest.raises(KeyboardInterrupt):
        context.each(work)
    assert waiting == ["eks"]


def test_wait_reports_progress(world: FakeFederation) -> None:
    answers = ["one of two", "one of two", ""]
    world.context().wait("task", "aks", lambda: answers.pop(0))
    assert world.events == [Progress("task", "one of two", "aks")] * 2
    before = world.clock.slept_s
    world.context().wait("task", "aks", lambda: "")
    assert world.clock.slept_s == before


def test_wait_checks_less_often_over_time(world: FakeFederation) -> None:
    times = []

    def pending() -> str:
        times.append(world.clock.monotonic())
        return "not yet"

    with pytest.raises(DeadlineError):
        world.context().wait("task", "aks", pending, timeout_s=300)
    pauses = [later - earlier for earlier, later in pairwise(times)]
    assert pauses[:20] == [0.25] * 20
    assert max(pauses) == pytest.approx(2)
    assert sum(pauses) == pytest.approx(300, abs=0.25)


def test_wait_raises_deadline_error_with_last_reason(world: FakeFederation) -> None:
    with pytest.raises(DeadlineError, match=r"^aks: timed out after 12\.5 s: still nothing$") as raised:
        world.context().wait("task", "aks", lambda: "still nothing", timeout_s=12.5, hint="look there")
    assert raised.value.hint == "look there"


def test_wait_retries_unreachable_server(world: FakeFederation) -> None:

    def away() -> str:
        raise UnreachableError("no response", scope="aks")

    with pytest.raises(DeadlineError, match="aks: timed out after 60 s: no response"):
        world.context().wait("task", "aks", away)


def test_wait_raises_other_errors(world: FakeFederation) -> None:

    def forbidden() -> str:
        raise MeshkitError("no")

    with pytest.raises(MeshkitError, match="no"):
        world.context().wait("task", "aks", forbidden)
    assert world.clock.slept_s == 0
