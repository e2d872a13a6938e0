"""Test the system clock."""

from __future__ import annotations

import threading
from datetime import UTC

import pytest

from meshkit.clusters.backends.clock import CancelledRunError, SystemClock


def test_cancel_interrupts_sleep() -> None:
    clock = SystemClock()
    raised: list[Exception] = []

    def sleep() -> None:
        try:
            clock.sleep(600)
        except CancelledRunError as error:
            raised.append(error)

    sleeper = threading.Thread(target=sleep)
    sleeper.start()
    clock.cancel()
    sleeper.join()
    assert [str(error) for error in raised] == ["interrupted"]


def test_sleep_after_cancel_fails() -> None:
    clock = SystemClock()
    clock.cancel()
    with pytest.raises(CancelledRunError):
        clock.sleep(600)


def test_now_is_utc() -> None:
    clock = SystemClock()
    before = clock.monotonic()
    assert clock.now().tzinfo == UTC
    assert clock.monotonic() >= before
