"""Test traces from pods that wait in an init container."""

from __future__ import annotations

import pytest

from fakes.kube import FakeCluster
from fakes.plain_cluster import put_pod
from meshkit.base.errors import UsageError
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.source_access import find_pod, read_environment
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED, Attempt
from meshkit.diagnosis.trace.plain.service_meshes import choose_user, find_mesh, is_proxy_waiting

SOURCE = ObjectName("eks", "shop", "caller")
RUNNING = {"state": {"running": {}}}
CRASHING = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}}
DONE = {"state": {"terminated": {"exitCode": 0}}}
WAIT = {"name": "wait", "securityContext": {"runAsUser": 2000}, "env": [{"name": "HTTP_PROXY", "value": "squid:1"}]}
REDIRECT = {"name": "istio-init"}
PROXY = {"name": "istio-proxy"}
NATIVE = PROXY | {"restartPolicy": "Always"}


def put_waiting(kube, *steps, sidecars=(), address="10.0.0.1"):
    """Add a pending pod. Each step is an init container with its status."""
    main = {"name": "main", "securityContext": {"runAsUser": 1000}}
    spec = {"initContainers": [container for container, _ in steps], "containers": [main, *sidecars]}
    pod = put_pod(kube, "caller-new", address, {"app": "caller"}, **spec)
    statuses = [{"name": container["name"], **status} for container, status in steps]
    waiting = [{"name": each["name"], "ready": False} for each in spec["containers"]]
    pod["status"] |= {"phase": "Pending", "conditions": [], "initContainerStatuses": statuses}
    pod["status"]["containerStatuses"] = waiting
    return kube.put(pod)


@pytest.mark.parametrize("status", [RUNNING, CRASHING])
def test_waiting_init_container_provides_user_and_variables(status):
    kube = FakeCluster("eks")
    put_waiting(kube, ({"name": "first"}, DONE), (WAIT, status), ({"name": "last"}, {}))
    pod = find_pod(kube, SOURCE, "python")
    assert choose_user(pod) == 2000
    assert read_environment(Objects(kube, "shop", {}), pod) == {"HTTP_PROXY": "squid:1"}


def test_running_pod_is_preferred():
    kube = FakeCluster("eks")
    put_waiting(kube, (WAIT, RUNNING))
    put_pod(kube, "caller-old", "10.0.0.2", {"app": "caller"})
    assert find_pod(kube, SOURCE, "python")["metadata"]["name"] == "caller-old"


def test_pod_without_address_is_refused():
    kube = FakeCluster("eks")
    put_waiting(kube, (WAIT, {}), address="")
    with pytest.raises(UsageError, match="has no running pod; pod caller-new is Pending"):
        find_pod(kube, SOURCE, "python")


@pytest.mark.parametrize(
    ("steps", "sidecars", "mesh", "is_waiting", "user"),
    [
        ([(WAIT, RUNNING), (REDIRECT, {})], [PROXY], "", False, 2000),
        ([(REDIRECT, DONE), (WAIT, RUNNING)], [PROXY], "Istio", True, 2000),
        ([(WAIT, RUNNING), (NATIVE, {})], [], "Istio", True, 2000),
        ([(REDIRECT, DONE), (NATIVE, {"started": True}), (WAIT, RUNNING)], [], "Istio", False, 2000),
        ([(REDIRECT, DONE), (WAIT | {"securityContext": {"runAsUser": 1337}}, RUNNING)], [PROXY], "", False, 1337),
    ],
    ids=["before redirect", "after redirect", "redirect by plugin", "native sidecar", "user of proxy"],
)
def test_order_of_init_containers_decides_about_sidecar(steps, sidecars, mesh, is_waiting, user):
    pod = put_waiting(FakeCluster("eks"), *steps, sidecars=sidecars)
    assert (find_mesh(pod), is_proxy_waiting(pod), choose_user(pod)) == (mesh, is_waiting, user)


def test_sidecar_that_starts_after_init_container_is_named():
    pod = put_waiting(FakeCluster("eks"), (REDIRECT, DONE), (WAIT, RUNNING), sidecars=[PROXY])
    evidence = PlainEvidence("path", "eks", pod, Target("db", 5432), addresses=["10.0.0.2"])
    evidence.attempts = [Attempt("10.0.0.2", error=REFUSED)]
    cause = diagnose(evidence).cause
    assert cause.code == "source_proxy_down"
    assert "starts only after the init containers" in cause.text
    assert "native sidecar" in cause.fix
