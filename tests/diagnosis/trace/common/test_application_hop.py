"""Test the detections that all tracers use for the application's hop."""

import pytest

from meshkit.diagnosis.trace.common.application_hop import ANY_IPV4, Destination, describe_shared, find_foreign

SELECTOR = {"app": "web"}
DETECTIONS = (
    "selects_no_pod",
    "lacks_named_port",
    "has_only_unready_pods",
    "is_listening",
    "listens_at_other_address",
    "has_closed_port",
)


def list_detections(destination):
    return [name for name in DETECTIONS if getattr(destination, name)]


def create_pod(ready="True", **metadata):
    return {
        "metadata": {"name": "web", **metadata},
        "spec": {"containers": [{"name": "app", "ports": [{"name": "http", "containerPort": 80}]}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.mark.parametrize(
    ("address", "listeners", "expected"),
    [
        ("10.0.0.1", None, []),
        ("10.0.0.1", [("10.0.0.1", 80)], ["is_listening"]),
        ("10.0.0.1", [(ANY_IPV4, 80)], ["is_listening"]),
        ("10.0.0.1", [("::", 80)], ["is_listening"]),
        ("10.0.0.1", [("127.0.0.1", 80), (ANY_IPV4, 81)], ["listens_at_other_address"]),
        ("127.0.0.1", [("::1", 80)], ["listens_at_other_address"]),
        ("fd00::1", [(ANY_IPV4, 80)], ["listens_at_other_address"]),
        ("10.0.0.1", [(ANY_IPV4, 81)], ["has_closed_port"]),
        ("10.0.0.1", [], ["has_closed_port"]),
    ],
)
def test_sockets_show_where_pod_listens(address, listeners, expected):
    assert list_detections(Destination(address=address, port=80, listeners=listeners)) == expected


def test_ports_on_loopback_are_not_reachable():
    destination = Destination(address="10.0.0.1", port=80, listeners=[("127.0.0.1", 81), (ANY_IPV4, 82)])
    assert (destination.ports, destination.reachable_ports) == ([81, 82], [82])


@pytest.mark.parametrize(
    ("selector", "target_port", "pods", "expected"),
    [
        (SELECTOR, "grpc", None, []),
        ({}, 80, [], []),
        (SELECTOR, "grpc", [], ["selects_no_pod"]),
        (SELECTOR, "http", [create_pod("False"), create_pod()], []),
        (SELECTOR, "grpc", [create_pod()], ["lacks_named_port"]),
        (SELECTOR, 81, [create_pod("False"), create_pod(deletionTimestamp="now")], ["has_only_unready_pods"]),
    ],
)
def test_pods_show_why_service_has_no_endpoint(selector, target_port, pods, expected):
    assert list_detections(Destination(selector=selector, target_port=target_port, pods=pods)) == expected


def test_workload_needs_all_labels_of_selector():
    labels = ({"app": "web", "tier": "front"}, {"app": "db"}, None)
    workloads = [{"spec": {"template": {"metadata": {"labels": each}}}} for each in labels]
    assert Destination(selector=SELECTOR).select_workloads(workloads) == workloads[:1]


def create_replica(deployment, image="shop/web:1", ports=(80,), revision="1"):
    owner = {"kind": "ReplicaSet", "name": f"{deployment}-{revision}"}
    metadata = {"name": f"{owner['name']}-x", "labels": {"pod-template-hash": revision}, "ownerReferences": [owner]}
    container = {"name": "app", "image": image, "ports": [{"containerPort": each} for each in ports]}
    return {"metadata": metadata, "spec": {"containers": [container]}}


@pytest.mark.parametrize(
    ("pod", "refused_port", "is_foreign"),
    [
        (create_replica("worker", ports=()), 80, True),
        (create_replica("worker", image="shop/mailer:1"), 0, True),
        (create_replica("canary", image="mirror:5000/web@sha256:2"), 80, False),
        (create_replica("canary", ports=()), 0, False),
        (create_replica("web", image="shop/renamed:2", ports=(), revision="2"), 80, False),
    ],
)
def test_only_another_application_is_foreign(pod, refused_port, is_foreign):
    assert find_foreign([pod], [create_replica("web")], refused_port) == ["Deployment worker"] * is_foreign


def test_revision_distinguishes_only_pods_of_one_workload():
    working = [create_replica("web")]
    assert describe_shared([create_replica("web", revision="2")], working).endswith("has revision 2")
    assert describe_shared([create_replica("worker", revision="2")], working).endswith(
        "has the owner Deployment worker"
    )
