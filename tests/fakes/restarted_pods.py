"""Create pods whose container has exited before."""

from datetime import timedelta

from fakes.clock import START


def create_restarted(name="backend", reason="OOMKilled", age=timedelta(minutes=5), address="10.0.0.9"):
    ended = {"reason": reason, "exitCode": 137, "finishedAt": (START - age).isoformat()}
    status = {"name": "app", "ready": True, "state": {"running": {}}, "lastState": {"terminated": ended}}
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "labels": {"app": "backend"}},
        "spec": {"nodeName": f"node-of-{name}", "containers": [{"name": "app", "image": "backend:1"}]},
        "status": {
            "phase": "Running",
            "podIP": address,
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [status],
        },
    }
