"""Test adding owners to intentions and removing them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.mesh.consul import config_entries, intention_owners
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.consul.intention_owners import SCHEDULE, Owner

NOW = datetime(2026, 1, 1, 12, 0, 0, tzinfo=UTC)
LATER, EARLIER = NOW + timedelta(hours=1), NOW - timedelta(seconds=1)
INTENTION = Intention("web", "api", "allow")
RUN, OTHER = Owner("run 3f9a21", LATER), Owner("run 0b77c4", LATER)


def entry(*sources: dict[str, Any]) -> dict[str, Any]:
    return {"Kind": config_entries.INTENTIONS, "Name": "api", "Sources": list(sources), "ModifyIndex": 7}


def source(*held: Owner, **more: Any) -> dict[str, Any]:
    return {"Name": "web", "Action": "allow", "Description": ", ".join(map(str, held))} | more


def released(before: dict[str, Any], holder: str, now: datetime = NOW) -> dict[str, Any] | None:
    return intention_owners.remove_owner(before, lambda _: True, holder, now)


@pytest.mark.parametrize(
    "held",
    [(Owner(SCHEDULE),), (Owner("verification", LATER),), (RUN, OTHER, Owner(SCHEDULE))],
    ids=["a schedule", "federate", "two runs and a schedule"],
)
def test_owners_are_read_from_description(held: tuple[Owner, ...]) -> None:
    before = None
    for hold in held:
        before = intention_owners.add_owner(before, INTENTION, hold, NOW)
    assert intention_owners.get_intention_owners(before, "web") == held
    assert intention_owners.has_schedule(held) is (Owner(SCHEDULE) in held)


@pytest.mark.parametrize(
    "theirs",
    [
        {"Name": "web", "Action": "allow"},
        {"Name": "web", "Action": "allow", "Description": "ours"},
        {"Name": "web", "Action": "allow", "Description": "meshkit probe schedule, and the shop"},
        {"Name": "web", "Action": "allow", "Description": "meshkit run 3f9a21 until 2026-99-99T12:00:00Z"},
        {"Name": "web", "Action": "deny", "Description": "meshkit probe schedule"},
        {"Name": "web", "Permissions": [{"Action": "allow"}], "Description": "meshkit probe schedule"},
    ],
    ids=["no description", "their own", "more than ours", "a time that is none", "turned into a deny", "permissions"],
)
def test_intentions_of_users_are_kept(theirs: dict[str, Any]) -> None:
    before = entry(theirs)
    assert intention_owners.get_owners(theirs) == ()
    assert intention_owners.add_owner(before, INTENTION, RUN, NOW) is before
    assert released(before, SCHEDULE, LATER) is before


def test_sources_from_peers_are_ignored() -> None:
    peer = {"Name": "web", "Peer": "other-cloud", "Action": "allow", "Description": "meshkit probe schedule"}
    before = entry(peer)
    assert released(before, SCHEDULE) is before
    after = intention_owners.add_owner(before, INTENTION, RUN, NOW)
    assert after is not None
    assert peer in after["Sources"]
    assert intention_owners.get_intention_owners(after, "web") == (RUN,)


def test_add_owner_is_idempotent() -> None:
    before = entry(source(RUN))
    assert intention_owners.add_owner(before, INTENTION, RUN, NOW) is before


def test_add_owner_extends_expiry() -> None:
    longer = Owner(RUN.name, LATER + timedelta(hours=1))
    assert intention_owners.get_intention_owners(
        intention_owners.add_owner(entry(source(RUN, OTHER)), INTENTION, longer, NOW), "web"
    ) == (
        OTHER,
        longer,
    )


def test_remove_last_owner_removes_intention() -> None:
    after = released(entry(source(RUN, OTHER)), RUN.name)
    assert after is not None
    assert intention_owners.get_intention_owners(after, "web") == (OTHER,)
    assert released(after, OTHER.name) is None


def test_expired_owners_are_removed() -> None:
    killed = Owner("run aaaaaa", LATER)
    before = entry(source(killed))
    assert released(before, RUN.name, EARLIER) is before
    assert released(before, RUN.name, LATER) is None


def test_other_sources_are_kept() -> None:
    theirs = {"Name": "batch", "Action": "allow"}
    after = released(entry(theirs, source(RUN)), RUN.name)
    assert after is not None
    assert after["Sources"] == [theirs]


def test_remove_owner_changes_selected_sources_only() -> None:
    before = entry(source(Owner(SCHEDULE)), source(Owner(SCHEDULE), Name="batch"))
    after = intention_owners.remove_owner(before, lambda name: name == "batch", SCHEDULE, NOW)
    assert after is not None
    assert [s["Name"] for s in after["Sources"]] == ["web"]


def test_too_many_owners_is_error() -> None:
    many = [Owner(f"run {number:06x}", LATER) for number in range(10)]
    before = entry(source(*many))
    assert len(before["Sources"][0]["Description"]) <= intention_owners.MAX_LENGTH
    with pytest.raises(MeshkitError, match=r"too many runs \(11\) use the intention from web to api"):
        intention_owners.add_owner(before, INTENTION, RUN, NOW)
    assert intention_owners.get_intention_owners(
        intention_owners.add_owner(before, INTENTION, Owner(RUN.name), LATER), "web"
    ) == (Owner(RUN.name),)
