"""Test the rollout loop on plain clusters."""

import pytest

from fakes.fleet import create_session
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Progress
from meshkit.deploy.rollout import get_groups, roll_out


def join(group):
    return "".join(cluster.name for cluster in group)


@pytest.mark.parametrize(
    ("settings", "groups"),
    [
        ({}, "a b c d e"),
        ({"leader": "b"}, "b a c d e"),
        ({"leader": "b", "parallel": 3}, "b acd e"),
        ({"leader": "b", "canary": "d", "parallel": 2}, "d b ac e"),
        ({"leader": "b", "canary": "b", "parallel": 9}, "b acde"),
    ],
)
def test_groups_start_with_canary_and_leader(settings, groups):
    assert " ".join(map(join, get_groups(create_session("abcde", **settings)))) == groups


@pytest.mark.parametrize("failing", ["prepare b", "apply b", "verify b"])
def test_error_stops_rollout(failing):
    calls = []

    def call(phase, group):
        calls.append(f"{phase} {join(group)}")
        if calls[-1] == failing:
            raise MeshkitError("broken")

    with pytest.raises(MeshkitError, match="broken"):
        roll_out(
            create_session("abc"),
            lambda each: call("apply", [each]),
            prepare=lambda group: call("prepare", group),
            verify=lambda group: call("verify", group),
        )
    order = ["prepare a", "apply a", "verify a", "prepare b", "apply b", "verify b"]
    assert calls == order[: order.index(failing) + 1]


def test_keep_going_reports_errors_at_the_end():
    verified = []

    def apply(cluster):
        if cluster.name != "b":
            raise MeshkitError("broken", scope=cluster.name)

    with pytest.raises(CombinedError, match="2 of 3 clusters failed"):
        roll_out(create_session("abc"), apply, verify=verified.extend, keep_going=True)
    assert join(verified) == "b"


def test_progress_ends_with_each_cluster():
    events = []
    roll_out(create_session("ab", events.append), lambda each: events.append(each.name))
    assert events == ["a", Progress("", "", "a"), "b", Progress("", "", "b")]
