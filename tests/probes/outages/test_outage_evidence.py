"""Test the budget and the texts of changes. integration/outages reads the events of a real cluster."""

import pytest

from meshkit.base.errors import ForbiddenError
from meshkit.probes.pod.outages.outage_evidence import MAX_PAGES, MAX_PODS, ChangeReader

TIME = "2026-09-21T14:00:00Z"


def create_event(kind, name, reason, message=""):
    return {"involvedObject": {"kind": kind, "name": name}, "reason": reason, "message": message, "lastTimestamp": TIME}


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        (create_event("Node", "n1", "NodeNotReady"), [("node n1 was lost or not ready", "")]),
        (
            create_event("Pod", "a", "Killing", "failed liveness probe"),
            [("pod shop/a failed its liveness probe", "shop")],
        ),
        (
            create_event("StatefulSet", "db", "SuccessfulDelete"),
            [("rollout of StatefulSet shop/db: deleted a pod", "shop")],
        ),
        (create_event("Pod", "a", "Unhealthy", "output of the pod"), []),
    ],
)
def test_event_becomes_change(event, expected):
    reader = ChangeReader("aks", lambda _: {"items": [event], "metadata": {}})
    assert [(each.text, each.scope) for each in reader.read({"shop": "targets"}, since=0)] == expected


def test_busy_and_forbidden_namespaces_stay_within_budget_and_are_named():
    asked = []

    def get(path):
        asked.append(path)
        if "/bank/" in path:
            raise ForbiddenError("denied")
        if "/events" in path:
            return {
                "items": [create_event("Pod", f"p{n}", "BackOff") for n in range(50)],
                "metadata": {"continue": "x"},
            }
        status = {"name": "main", "lastState": {"terminated": {"reason": "OOMKilled", "finishedAt": TIME}}}
        return {
            "metadata": {"name": path.rpartition("/")[2], "namespace": "shop"},
            "status": {"containerStatuses": [status]},
        }

    reader = ChangeReader("aks", get)
    found = [each for _ in range(2) for each in reader.read({"bank": "all", "shop": "all"}, since=0)]

    assert len(asked) == 2 * (1 + MAX_PAGES + MAX_PODS)
    assert len(set(found)) == 2 * MAX_PODS
    assert list(reader.problems) == ["bank", "shop"]
