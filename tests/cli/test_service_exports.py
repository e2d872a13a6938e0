"""Turn ServiceExports on and off, and operate exported Services in fake clusters."""

import json

import pytest
import yaml

from fakes import saved_federations
from fakes.exports import HTTP, FakeExports
from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.services.exports import export_objects, export_removal
from meshkit.services.exports.export_installation import GKE_IMPORTS
from meshkit.services.expose import isolation_outcomes
from meshkit.services.expose.pod.proxy_names import NO_PODS, RULES


@pytest.fixture
def run(meshkit):
    def run(line, code=0):
        result = meshkit(*line.split())
        assert result.code == code, result.out + result.err
        return result

    return run


@pytest.fixture
def off(world):
    saved_federations.federate(world)
    return FakeExports(world)


@pytest.fixture
def on(off, run):
    run("federate --service-exports")
    off.export("eks")
    return off


def write_file(tmp_path, **keys):
    file = tmp_path / "mesh.yaml"
    file.write_text(yaml.safe_dump({"datacenters": {name: {"context": name} for name in ("aks", "eks")}, **keys}))
    return file


def test_dry_run_and_default_install_nothing(off, run):
    run("federate")
    assert "deployment/meshkit-controller" in run("federate --service-exports --dry-run").out
    assert not off.clusters["aks"].find(Ref("Namespace", SHARED_NAMESPACE))


def test_later_commands_leave_imports_alone(on, run, tmp_path):
    on.apis["aks"].writes.clear()
    for line in ("federate", f"federate -f {write_file(tmp_path)}", "expose eks/shop/backend --to aks/web"):
        run(line)
    on.settle()
    assert (on.apis["aks"].writes, list(on.read_ports("aks"))) == ([], ["backend_shop.80"])
    assert "need for themselves" in run(f"expose eks/shop/backend --to aks/{SHARED_NAMESPACE}", 2).err


def test_turning_off_needs_confirmation_and_keeps_exports(on, run):
    assert "--yes" in run("federate --no-service-exports", 2).err
    assert on.read_ports("aks")
    run("federate --no-service-exports --yes")
    assert on.read_condition("eks", "Ready")["status"] == "False"
    for cluster in on.clusters.values():
        assert not cluster.find(Ref("Namespace", SHARED_NAMESPACE))
        assert not cluster.every("ServiceImport") + cluster.every("ClusterRoleBinding")
    assert [len(each.every("ClusterRole")) for each in on.clusters.values()] == [0, 2]
    assert "controllers" not in run("federate").err


def test_file_selects_namespaces_and_zone(on, run, tmp_path):
    on.export("eks", namespace="web")
    run(f"federate -f {write_file(tmp_path, exportNamespaces=['w*'], exportZone='none')}")
    run(f"federate -f {write_file(tmp_path)}")
    (port,) = on.read_ports("aks").values()
    assert (port["key"], port["hostname"]) == ("backend_web.80", port["service"])
    assert on.read_condition("eks", "Valid")["reason"] == "NamespaceNotAllowed"
    assert not on.clusters["aks"].find(Ref("Deployment", "meshkit-exports-dns", SHARED_NAMESPACE))
    run(f"trace aks/{SHARED_NAMESPACE} aks/{SHARED_NAMESPACE}/{port['hostname']}:80")


@pytest.mark.parametrize("spec", [{}, {"clusterIP": "None"}])
def test_service_without_selector_needs_allowed_addresses(on, run, tmp_path, spec):
    def export(address, namespace="shop"):
        metadata = {"name": "vm", "namespace": namespace, "labels": {"kubernetes.io/service-name": "vm"}}
        body = {"addressType": "IPv4", "ports": [HTTP], "endpoints": [{"addresses": [address]}]}
        on.clusters["eks"].put({"kind": "EndpointSlice", "metadata": metadata, **body})
        on.export("eks", "vm", namespace=namespace, selector={}, **spec)
        reason = on.read_condition("eks", "Valid", "vm", namespace)["reason"]
        assert any(f"vm_{namespace}" in key for key in on.read_ports("eks", "exports")) == (reason == "Valid")
        return reason

    ranges = {"shop": ["10.20.0.0/24"]}
    run(f"federate -f {write_file(tmp_path, exportEndpoints=ranges)} --yes")
    run("federate")
    assert export("10.20.0.5", "web") == "InvalidServiceType"
    assert [export("10.21.0.5"), export("010.20.0.5")] == ["EndpointNotAllowed"] * 2
    assert export("10.20.0.5") == "Valid"
    config = on.read("eks", SHARED_NAMESPACE)
    assert (config["manual_services"], config["endpoint_ranges"]) == (["shop/vm"], ranges)
    run(f"federate -f {write_file(tmp_path)}")
    assert export("10.20.0.5") == "InvalidServiceType"


@pytest.mark.parametrize(
    ("ranges", "text"),
    [
        ({"shop": ["10.20.0.5/24"]}, "did you mean 10.20.0.0/24?"),
        ({"shop": ["10.20.0.1"]}, "did you mean 10.20.0.1/32?"),
        ({"shop": ["fd00::/8"]}, "expected an IPv4 CIDR"),
        ({"shop": [5]}, "expected an IPv4 CIDR"),
        ({"shop": "10.20.0.0/24"}, "expected a list"),
        ({"team-*": []}, "exact name"),
    ],
)
def test_error_names_the_fault_in_allowed_addresses(run, tmp_path, ranges, text):
    assert text in run(f"federate -f {write_file(tmp_path, exportEndpoints=ranges)}", 2).err


def test_only_ranges_with_addresses_of_the_cluster_get_warning(on, run, tmp_path):
    pod = {"kind": "Pod", "metadata": {"name": "db", "namespace": "web"}, "status": {"podIP": "192.0.2.7"}}
    on.clusters["eks"].put(pod)
    file = write_file(tmp_path, exportEndpoints={"shop": ["192.0.2.0/24"], "bank": ["198.51.100.0/24"]})
    output = run(f"federate -f {file} --dry-run").err
    assert "lets namespace shop export 192.0.2.7, which belongs to a pod" in output
    assert "lets namespace bank" not in output


def test_annotation_with_address_gets_its_range(on):
    on.export("eks", annotations={"meshkit.dev/allow-ranges": "10.0.0.0/8, 10.1.0.5/24"})
    assert "replace 10.1.0.5/24 with 10.1.0.0/24" in on.read_condition("eks", "Valid")["message"]


def test_list_shows_who_may_call_too(on, run, monkeypatch):
    monkeypatch.setattr(isolation_outcomes, "parse", lambda *_: {"controller": isolation_outcomes.ISOLATED})
    assert run("expose list").out.rstrip().endswith("isolated")
    on.export("eks", annotations={"meshkit.dev/allow-namespaces": "bank"})
    assert "isolated; open to bank" in run("expose list").out
    on.export("eks", annotations={"meshkit.dev/allow-ranges": "0.0.0.0/0"})
    assert "allowed; open to 0.0.0.0/0" in run("expose list").out


def test_other_controller_is_refused_before_any_change(off, run):
    eks = off.clusters["eks"]
    rule = {"apiGroups": [export_objects.GROUP], "resources": ["*"], "verbs": ["create"]}
    subject = {"kind": "ServiceAccount", "namespace": "other", "name": "agent"}
    eks.put({"kind": "ClusterRole", "metadata": {"name": "other"}, "rules": [rule]})
    eks.put(
        {"kind": "ClusterRoleBinding", "metadata": {"name": "b"}, "roleRef": {"name": "other"}, "subjects": [subject]}
    )
    assert "ServiceAccount other/agent" in run("federate --service-exports", 2).err
    assert "controllers" not in run("federate").err


def test_existing_definitions_stay_but_their_imports_are_refused(off, run):
    eks = off.clusters["eks"]
    before = [
        eks.put(each | {"metadata": {"name": each["metadata"]["name"]}}) for each in export_objects.create_definitions()
    ]
    eks.put({"kind": "ServiceImport", "metadata": {"name": "old", "namespace": "shop"}})
    assert "ServiceImport shop/old" in run("federate --service-exports", 2).err
    eks.remove(Ref("ServiceImport", "old", "shop"))
    run("federate --service-exports")
    run("destroy --yes")
    assert list(map(eks.find, export_objects.DEFINITIONS.values())) == before


def test_gke_keeps_its_zone(off, run):
    off.clusters["eks"].put(
        {"kind": GKE_IMPORTS.kind, "metadata": {"name": GKE_IMPORTS.name}, "spec": {"names": {"kind": "Other"}}}
    )
    assert "names under meshkit.local" in run("federate --service-exports").err
    run("federate")
    off.export("eks")
    assert off.read_ports("aks")["backend_shop.80"]["hostname"] == "backend.shop.svc.meshkit.local"


@pytest.mark.usefixtures("on")
def test_rendering_omits_what_controllers_write(run, tmp_path):
    run(f"render --output-dir {tmp_path}/out")
    rendered = yaml.safe_load_all((tmp_path / "out/aks/meshkit.yaml").read_text())
    names = {(each["kind"], each["metadata"]["name"]) for each in rendered}
    assert {("Deployment", "meshkit-controller"), ("Deployment", "meshkit-proxy")} <= names
    assert (
        not {("ConfigMap", "meshkit-proxy"), ("NetworkPolicy", "meshkit-proxy"), ("ConfigMap", "meshkit-peers")} & names
    )
    assert "CustomResourceDefinition" not in dict(names)


def test_rules_outlast_federate_and_prefer_exposures(on, run):
    on.export("aks", ports=[HTTP, {"name": "extra", "port": 81}])
    assert "last healthy" in run("drain aks shop/backend", 1).err  # of port 81
    run("drain eks shop/backend")
    run("federate")
    assert on.read("aks", SHARED_NAMESPACE, RULES)["drained"] == {"backend_shop": ["eks"]}
    run("expose eks/shop/backend --to aks/web")
    run("undrain eks shop/backend")
    assert on.read("aks", SHARED_NAMESPACE, RULES)["drained"]
    run("undrain eks backend_shop")
    assert not on.read("aks", SHARED_NAMESPACE, RULES)["drained"]


def test_list_and_status_cover_exports(on, run):
    (listed,) = json.loads(run("expose list -o json").out)
    assert (listed["exported"], listed["states"], listed["callers"]) == (
        True,
        {"eks": "ready"},
        ["aks/shop", "eks/shop"],
    )
    assert "1 exposure" in run("status").out
    on.states["eks"] = NO_PODS
    assert "Service backend in eks/shop has no ready pods" in run("check", 1).out
    on.states.clear()
    on.clusters["eks"].remove(Ref("Service", "backend", "shop"))
    assert "has no Service backend" in run("status", 1).out
    assert "has no Service backend" in run("check --deep", 1).out
    assert "has no Service backend" in run("expose list").err
    assert "has no Service backend" in run("trace aks/shop eks/shop/backend", 1).err


def test_trace_names_what_prevents_an_import(on, run):
    def find_fix(source):
        return json.loads(run(f"trace {source} eks/shop/backend -o json", 1).out)["cause"]["fix"]

    assert find_fix("aks/web").endswith("meshkit.dev/allow-namespaces=web")
    on.clusters["aks"].remove(Ref("Namespace", "shop"))
    assert find_fix("aks/shop").endswith("create namespace shop")
    on.export("eks", annotations={"meshkit.dev/clusters": "eks"})
    assert find_fix("aks/shop").startswith("add aks to the annotation")


def test_interrupted_removal_is_finished_after_other_commands(on, run, monkeypatch):
    def fail(*_):
        raise MeshkitError("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr(export_removal, "remove", fail)
        run("federate --no-service-exports --yes", 1)
    run("expose eks/shop/backend --to aks/web")
    run("federate --yes")
    assert not on.clusters["aks"].every("ClusterRole")


def test_cluster_without_exports_can_be_drained_for_later_ones(on, run):
    for command, drained in (("drain", {"*": ["aks"]}), ("undrain", {})):
        run(f"{command} aks")
        assert on.read("eks", SHARED_NAMESPACE, RULES)["drained"] == drained


@pytest.mark.usefixtures("healthy_gateways")
def test_trace_reports_blocked_namespace_and_cluster_without_calls(on, run, meshkit):
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": [{"podSelector": {}}]}]}
    on.clusters["aks"].put({"kind": "NetworkPolicy", "metadata": {"name": "local", "namespace": "shop"}, "spec": spec})
    found = json.loads(meshkit("trace", "aks/shop", "backend.shop.svc.clusterset.local", "-o", "json").out)
    assert found["cause"]["code"] == "caller_egress_denied"
    assert "aks doesn't export" in run("trace eks/shop aks/shop/backend", 2).err
    on.export("aks", ports=[HTTP | {"port": 81}])
    assert "gets no calls" in run("trace eks/shop aks/shop/backend", 1).err


def test_federation_of_gitops_gets_controllers(off, run):
    run("federate --gitops --service-exports")
    off.export("eks")
    assert off.read_ports("aks")
