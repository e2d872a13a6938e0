"""Test when the workloads of a release count as ready."""

import pytest

from meshkit.deploy import readiness

HALF_UPDATED = {"replicas": 2, "readyReplicas": 2, "updatedReplicas": 1}


@pytest.mark.parametrize(
    ("kind", "spec", "status", "reason"),
    [
        ("Deployment", {}, HALF_UPDATED, "1 of 2 pods updated"),
        ("Deployment", {"paused": True}, HALF_UPDATED, ""),
        ("Deployment", {"paused": True}, HALF_UPDATED | {"replicas": 3}, ""),
        ("Deployment", {"paused": True}, {"replicas": 2}, "0 of 2 pods ready"),
        ("StatefulSet", {"updateStrategy": {"type": "OnDelete"}}, HALF_UPDATED, ""),
        ("StatefulSet", {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, HALF_UPDATED, ""),
        ("DaemonSet", {}, {"desiredNumberScheduled": 3, "numberReady": 2}, "2 of 3 pods ready"),
        ("DaemonSet", {}, {"desiredNumberScheduled": 0}, ""),
    ],
)
def test_workload_waits_only_for_pods_that_its_strategy_updates(kind, spec, status, reason):
    live = {"kind": kind, "metadata": {"generation": 0}, "spec": {"replicas": 2} | spec, "status": status}
    assert readiness._get_reason(live) == reason


@pytest.mark.parametrize(
    ("kind", "strategy", "status", "note"),
    [
        ("StatefulSet", {"type": "OnDelete"}, HALF_UPDATED, "has the update strategy OnDelete, so only 1 of 2"),
        ("StatefulSet", {"rollingUpdate": {"partition": 1}}, HALF_UPDATED, "has partition 1, so only 1 of 2"),
        (
            "DaemonSet",
            {"type": "OnDelete"},
            {"desiredNumberScheduled": 3},
            "has the update strategy OnDelete, so only 0 of 3",
        ),
        ("StatefulSet", {"type": "OnDelete"}, {"updatedReplicas": 2}, ""),
    ],
)
def test_note_names_setting_that_keeps_old_pods(kind, strategy, status, note):
    live = {"kind": kind, "spec": {"replicas": 2, "updateStrategy": strategy}, "status": status}
    assert readiness._describe_held_update(live).removesuffix(" pods are updated") == note
