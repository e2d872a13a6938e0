"""Test the load balancers and metric scrapers of a Service that selects the proxies, and earlier releases."""

import json
from dataclasses import replace

import pytest
from bench import release_app
from federation.mesh import wait_for
from lab_clusters import pod
from promotion.clients import create_admission

import released

pytestmark = pytest.mark.lab

EXPOSE = {"service": "backend"}
NO_GATES = {"steps": []}
MONITORS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}


@pytest.fixture
def exposed(single, federated):
    """Yield the shop in the first cluster of a federation."""
    del federated
    yield single
    single.lab.meshkit("deploy", "delete", "backend", "-n", single.namespace, "--yes", check=False)


@pytest.fixture
def monitors(single):
    single.kubectl("apply", "-f-", text=json.dumps(MONITORS))
    single.kubectl("wait", "--for=condition=Established", "-f-", text=json.dumps(MONITORS))
    yield
    single.kubectl("delete", "-f-", text=json.dumps(MONITORS))


def add_monitor(shop, labels):
    spec = {"selector": {"matchLabels": labels}, "endpoints": [{"port": "http"}]}
    metadata = {"name": "metrics"}
    shop.add_template(
        {"apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor", "metadata": metadata, "spec": spec}
    )


def list_services(shop, labels):
    return shop.kubectl("get", "services", "-oname", "-l", ",".join(map("=".join, labels.items()))).split()


def call(shop, cluster, address):
    """Return the body of the response to the pod ``client``, or an empty string."""
    curl = ("curl", "-s", "-m", "3", f"http://{address}:{release_app.PORT}/")
    return shop.lab.kubectl(cluster, "-n", shop.namespace, "exec", "client", "--", *curl, check=False).strip()


def start_client(shop, cluster):
    shop.lab.apply(cluster, shop.namespace, pod("client", "sleep 9999", container={"image": f"{release_app.IMAGE}:1"}))


def test_restricted_load_balancer_needs_ranges(exposed, lab):
    here, there = lab.names
    values = {"service": {"type": "LoadBalancer"}}
    closed = EXPOSE | {"allowNamespaces": []}
    start_client(exposed, there)
    exposed.deploy("v1", values=values)
    exposed.kubectl("wait", "service/backend", "--for=jsonpath={.status.loadBalancer.ingress[0].ip}")
    address = exposed.kubectl("get", "service/backend", "-ojsonpath={.status.loadBalancer.ingress[0].ip}")

    def wait_for_answer(text):
        wait_for(lambda: call(exposed, there, address) == text, f"the answer {text!r} from the load balancer")

    wait_for_answer(f"v1 {here}")
    assert "has the type LoadBalancer" in exposed.deploy("v1", code=2, values=values, expose=[closed])
    assert call(exposed, there, address) == f"v1 {here}"
    nodes = [
        f"{each}/32"
        for name in lab.names
        for each in lab.kubectl(
            name, "get", "nodes", '-ojsonpath={..addresses[?(@.type=="InternalIP")].address}'
        ).split()
    ]
    for ranges, text in ((nodes, f"v2 {here}"), ([], ""), (["0.0.0.0/0"], f"v2 {here}"), (["192.0.2.0/24"], "")):
        exposed.deploy("v2", values=values, expose=[closed | {"allowRanges": ranges}], rollout=NO_GATES)
        wait_for_answer(text)


@pytest.mark.usefixtures("monitors", "each_helm")
def test_service_monitor_can_select_only_pods(exposed):
    deploy = {"values": {"ingress": {"enabled": True}}, "expose": [EXPOSE], "rollout": NO_GATES}
    labels = {"app.kubernetes.io/instance": "backend"}
    add_monitor(exposed, labels)
    said = exposed.deploy("v1", **deploy)
    assert "warning: Ingress backend reaches Service backend through the proxies" in said
    assert list_services(exposed, labels) == ["service/backend", "service/backend-pods"]
    key, value = said.partition("add this label to its selector: ")[2].splitlines()[0].split(": ")
    add_monitor(exposed, labels | {key: value})
    assert "ServiceMonitor" not in exposed.deploy("v1", "--dry-run", **deploy)
    assert list_services(exposed, labels | {key: value}) == ["service/backend-pods"]
    assert "up to date" in exposed.run("status")


def test_release_of_earlier_version_continues_without_drift(exposed, tmp_path_factory):
    old = released.extract(released.COMMITS[2], tmp_path_factory.mktemp("released"))
    old.accept_current_federation()
    exposed.lab.apply(exposed.lab.names[0], "consul", create_admission(exposed.namespace))  # the release doesn't
    keys = {"expose": [EXPOSE], "rollout": NO_GATES}
    label = {"meshkit.dev/pods-of": "backend"}
    environment = exposed.lab.environment | {"PYTHONPATH": str(old.folder)}  # also for the post-renderer
    old.meshkit(*exposed.write("v1", **keys), environment=environment)
    exposed.lab.meshkit("federate", "--yes")  # the changelog's step for proxies from before 0.4.0
    assert "up to date" in exposed.run("status")
    assert "backend: up to date" in exposed.deploy("v1", **keys)
    assert list_services(exposed, label) == []
    exposed.deploy("v2", **keys)
    assert list_services(exposed, label) == ["service/backend-pods"]
    selection = ("-n", exposed.namespace, "--context", exposed.lab.names[0])
    assert "up to date" in old.meshkit("deploy", "status", *selection, environment=environment)
    history = old.meshkit("deploy", "history", *selection, environment=environment)
    assert history.count("done") == exposed.run("history").count("done") == 2
    exposed.run("rollback", "backend", "--yes")
    assert (exposed.read_versions(), list_services(exposed, label)) == (["v1"], [])
    assert "up to date" in exposed.run("status")


def test_two_namespaces_expose_same_name(exposed, lab):
    here = lab.names[0]
    staging = replace(exposed, namespace=f"{exposed.namespace}-staging")
    lab.kubectl(here, "create", "namespace", staging.namespace)
    try:
        for shop, version in ((exposed, "v1"), (staging, "v2")):
            start_client(shop, here)
            shop.deploy(version, expose=[EXPOSE])
        assert [call(shop, here, "backend") for shop in (exposed, staging)] == [f"v1 {here}", f"v2 {here}"]
        staging.run("delete", "backend", "--yes")
        assert call(exposed, here, "backend") == f"v1 {here}"
    finally:
        lab.meshkit("deploy", "delete", "backend", "-n", staging.namespace, "--yes", check=False)
        lab.kubectl(here, "delete", "namespace", staging.namespace, "--wait=false")
