"""Test selecting objects and events for a support bundle."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from meshkit.base.kubernetes import LAST_APPLIED
from meshkit.diagnosis.support import bundle_collection

SINCE = datetime(2026, 11, 25, 8, tzinfo=UTC)


def test_bulky_fields_are_omitted() -> None:
    seen = bundle_collection.select_fields(
        {
            "metadata": {
                "name": "x",
                "managedFields": [{}],
                "annotations": {LAST_APPLIED: "{}", "a": "b"},
            },
            "binaryData": {"agent.zip": "QUJD"},
        }
    )
    assert seen == {
        "metadata": {"name": "x", "annotations": {"a": "b"}},
        "binaryData": {"agent.zip": "4 characters of base64"},
    }


def _event(at: str, said: str, **more: Any) -> dict[str, Any]:
    about = {"involvedObject": {"kind": "Pod", "name": "p"}, "type": "Warning", "reason": "BackOff"}
    return {"metadata": {"creationTimestamp": at}, "message": said, **about, **more}


def test_events_are_filtered_and_sorted_by_time() -> None:
    found = [
        _event("2026-11-25T09:00:00Z", "later"),
        _event("2026-11-25T07:00:00Z", "too early"),
        _event("2026-11-25T07:00:00Z", "seen again", lastTimestamp="2026-11-25T08:30:00Z", count=7),
        _event("2026-11-25T08:10:00Z", "two\nlines", lastTimestamp=None, eventTime="2026-11-25T08:15:00.000001Z"),
    ]
    assert list(bundle_collection.describe_events(found, SINCE)) == [
        "2026-11-25T08:15:00.000001Z  Warning  Pod/p  BackOff: two lines",
        "2026-11-25T08:30:00Z  Warning  Pod/p  BackOff (7 times): seen again",
        "2026-11-25T09:00:00Z  Warning  Pod/p  BackOff: later",
    ]


@pytest.mark.parametrize("event", [{"metadata": {}}, {"metadata": {}, "involvedObject": None, "series": None}])
def test_event_without_time_is_omitted(event: dict[str, Any]) -> None:
    assert list(bundle_collection.describe_events([event], SINCE)) == []


def test_secrets_are_listed_without_values() -> None:
    secret = {"metadata": {"name": "shop"}, "type": "Opaque", "data": {"b": "x", "a": "y"}}
    assert list(bundle_collection.describe_secrets([secret, {"metadata": {"name": "none"}}])) == [
        "shop  Opaque  a, b  ",
        "none    empty  ",
    ]
