"""Test that each member of an exported headless Service has its own pod's port during a rolling update."""

import json

import pytest

from fakes.exports import STATE
from fakes.members import create_stateful_set
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.services.exports.pod import controller_main, export_documents
from meshkit.services.expose.pod.proxy_names import SERVICE_LABEL
from meshkit.services.expose.pod.proxy_view import View

OLD = 5432
NEW = 6432
SERVICE = {"clusterIP": "None", "ports": [{"name": "db", "port": 1, "targetPort": "sql"}]}


def create_endpoint(ordinal, **conditions):
    return {"addresses": [f"192.0.2.{ordinal}"], "hostname": f"db-{ordinal}", "conditions": conditions}


def roll(mesh, template, endpoints):
    """Set the template's number, and list the endpoints by their numbers, in one slice for each as Kubernetes does."""
    eks = mesh.clusters["eks"]
    eks.put(create_stateful_set("db", 2, port=template))
    labels = {
        SERVICE_LABEL: "db",
        "service.kubernetes.io/headless": "",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    }
    for number in (OLD, NEW):
        metadata = {"name": f"db-{number}", "namespace": "shop", "labels": labels}
        body = {"ports": [{"name": "db", "port": number}], "endpoints": endpoints.get(number, [])}
        eks.put({"kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4", **body})
    mesh.settle()


def read_routes(mesh):
    """Return the pods' addresses by the hostname and port that callers in aks use."""
    slices = mesh.clusters["eks"].list("EndpointSlice", "shop", selector=f"{SERVICE_LABEL}=db")
    view = View(config=mesh.read("eks", SHARED_NAMESPACE), slices=slices)
    served = mesh.read_ports("eks", "exports")
    routes = {}
    for key, each in mesh.read_ports("aks").items():
        if each["exposure"] == "shop/db":
            (port,) = mesh.clusters["aks"].find(Ref("Service", each["service"], SHARED_NAMESPACE))["spec"]["ports"]
            assert port["targetPort"] == each["listen"]
            routes[each["hostname"].partition(".")[0], port["port"]] = view.find_endpoints(served[key])
    return routes


def read_records(mesh):
    """Return the hostnames and ports of the SRV records in aks."""
    slices = mesh.clusters["aks"].list("EndpointSlice", "shop", selector="multicluster.kubernetes.io/service-name=db")
    return sorted((each["hostname"], found["ports"][0]["port"]) for found in slices for each in found["endpoints"])


@pytest.fixture(autouse=True)
def _export(mesh):
    roll(mesh, OLD, {OLD: [create_endpoint(0), create_endpoint(1)]})
    mesh.export("eks", "db", **SERVICE)


def test_members_have_ports_of_their_pods_in_each_step(mesh):
    for numbers in ((OLD, OLD), (OLD, NEW), (NEW, NEW)):
        endpoints = {}
        for ordinal, number in enumerate(numbers):
            endpoints.setdefault(number, []).append(create_endpoint(ordinal))
        roll(mesh, NEW, endpoints)
        direct = {(f"db-{ordinal}", port): [(f"192.0.2.{ordinal}", port)] for ordinal, port in enumerate(numbers)}
        assert read_routes(mesh) == direct
        assert read_records(mesh) == sorted(direct)


def test_new_template_changes_no_proxy(mesh):
    before = [mesh.read(name, SHARED_NAMESPACE) for name in ("aks", "eks")]
    roll(mesh, NEW, {OLD: [create_endpoint(0), create_endpoint(1)]})
    assert [mesh.read(name, SHARED_NAMESPACE) for name in ("aks", "eks")] == before


def test_member_without_pod_has_port_of_template(mesh):
    roll(mesh, NEW, {OLD: [create_endpoint(0)]})
    assert read_routes(mesh) == {("db-0", OLD): [("192.0.2.0", OLD)], ("db-1", NEW): []}


def test_ending_pod_keeps_its_port_until_it_is_replaced(mesh):
    ending = create_endpoint(1, terminating=True)
    roll(mesh, NEW, {OLD: [ending]})
    assert read_routes(mesh)["db-1", OLD] == [("192.0.2.1", OLD)]
    roll(mesh, NEW, {OLD: [ending], NEW: [create_endpoint(1) | {"addresses": ["192.0.2.9"]}]})
    assert read_routes(mesh)["db-1", NEW] == [("192.0.2.9", NEW)]


def test_refused_export_follows_ports_of_its_pods(mesh):
    mesh.export("eks", "db", export={"exportedLabels": {"a b": ""}}, **SERVICE)
    roll(mesh, NEW, {OLD: [create_endpoint(0)], NEW: [create_endpoint(1)]})
    assert read_routes(mesh).keys() == {("db-0", OLD), ("db-1", NEW)}


def test_documents_have_ports_of_members_outside_of_entries(mesh):
    """The controller of 0.4.0 refuses an entry with an unknown key, but ignores unknown additions."""
    roll(mesh, NEW, {OLD: [create_endpoint(0)]})
    entries = export_documents.parse_state(mesh.clusters["aks"].find(STATE)).entries["eks"]
    assert [each.member_ports for each in entries] == [{}, {"db-0": {"db": OLD}}]
    assert all("member_ports" not in each for each in export_documents.dump_entries(entries))
    publisher = controller_main.Publisher()
    publisher.publish("eks", entries)
    page = json.loads(b"".join(publisher.get_page({}).parts))
    assert export_documents.parse_entries(page["entries"], page["additions"]) == entries
