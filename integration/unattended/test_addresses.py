"""Give the gateways other addresses. The tests build on each other, and only some of them repair with a command."""

import json
import os
from itertools import permutations

import pytest
from federation.mesh import NAMESPACE, PROBE, REQUEST, Mesh, wait_for, writes

from meshkit.base.kubernetes import load_balancer_address
from meshkit.base.pod.keeper_addresses import CONFIG_MAP, get_addresses
from meshkit.lab import cluster_registry, lab_network, lab_processes, toolchain
from meshkit.mesh.consul.consul_names import DNS_SERVICE, GATEWAY, GATEWAY_SERVICE
from released import COMMITS, extract

pytestmark = [pytest.mark.lab, pytest.mark.slow]

KEEPER = ("deploy/mesh-keeper", "keeper")
TABLE = "ip old_addresses"
PROBES = """probes:
  - {name: links, layers: [network, gateway], every: 2s}
  - {name: nodes, layers: [network], by: node, every: 2s}
  - {name: nightly, layers: [network, gateway], every: 24h}
"""
CALL_CONSUL = """
import json, sys
sys.path.insert(0, "/keeper/keeper.zip")
from meshkit.mesh.keeper.pod import keeper_tasks
from meshkit.mesh.keeper.pod.gateway_moves import TOKEN_FILE
from meshkit.base.pod.log import ProgramError
name, *request = json.loads(sys.argv[1])
try:
    print(json.dumps(keeper_tasks.Settings(name, "", "").create_consul_client(TOKEN_FILE).request(*request)))
except ProgramError as error:
    print(json.dumps({"error": str(error)}))
"""
READ_METRICS = "from urllib.request import urlopen; print(urlopen('http://127.0.0.1:9100/metrics').read().decode())"


@pytest.fixture(scope="module")
def mesh(unfederated: Mesh, tmp_path_factory):
    """Yield a federation with all kinds of scheduled probes, which version 0.2.0 has created."""
    release = extract(COMMITS[3], tmp_path_factory.mktemp("release"))
    # A release looks for its own version of the lab's tools.
    search_path = f"{toolchain.tool('helm').parent}{os.pathsep}{os.environ['PATH']}"
    environment = unfederated.lab.environment | {"PATH": search_path}
    release.meshkit("federate", *unfederated.names, environment=environment)
    path = tmp_path_factory.mktemp("addresses") / "probes.yaml"
    path.write_text(PROBES)
    release.meshkit("probe", "schedule", "-f", str(path), "--yes", environment=environment)
    unfederated.federate()
    for source, target in permutations(unfederated.names):
        unfederated.meshkit("allow", f"mesh-probe-{source}", f"mesh-probe-{target}")
        run_nft(source, f"add table {TABLE} {{ chain silence {{ type filter hook prerouting priority -150; }}; }}")
    yield unfederated
    for name in unfederated.names:
        run_nft(name, f"delete table {TABLE}")


def run_nft(name, text):
    lab_processes.run(*lab_network.enter(cluster_registry.find(name)), "nft", text)


def read_address(mesh, name):
    return load_balancer_address(mesh.lab.get(name, "-n", NAMESPACE, "service", GATEWAY_SERVICE))


def move(mesh, number, *names):
    """Give load balancers new addresses. The old ones drop all packets, so that no connection gets a reset."""
    old = {name: read_address(mesh, name) for name in names}
    for name in names:
        match = f"ct original ip daddr {old[name]} ct original proto-dst 443"  # both directions
        run_nft(name, f"add rule {TABLE} silence meta l4proto tcp {match} drop")
    for name in names:
        new = f"{old[name].rpartition('.')[0]}.{number}"
        patch = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": new}]}}})
        mesh.kubectl(name, "patch", "service", GATEWAY_SERVICE, "--subresource=status", "--type=merge", "-p", patch)


def call_consul(mesh, name, *request):
    """Send a request with the keeper's token."""
    return json.loads(mesh.execute(name, KEEPER, "python3", "-c", CALL_CONSUL, json.dumps([name, *request])))


def read_entry(mesh, name):
    node = call_consul(mesh, name, "GET", f"/v1/catalog/node/{GATEWAY}") or {}
    return node.get("Services", {}).get("mesh-gateway", {})


def read_metrics(mesh, name):
    return mesh.execute(name, KEEPER, "python3", "-c", READ_METRICS).splitlines()


def list_problems(mesh, name):
    """Return the keeper's metrics that would raise an alert about gateways."""
    lines = read_metrics(mesh, name)
    return [line.partition("{")[0] for line in lines if "gateway" in line and line.endswith("} 1")]


def can_call(mesh, source, target):
    """Send a request with a deadline, because one that starts during the outage may never end."""
    url = f"http://127.0.0.1:{mesh.upstream(source, target)}/"
    return target in mesh.execute(source, PROBE, "busybox", "timeout", "10", *REQUEST, url, check=False)


def wait_for_requests(mesh):
    pairs = list(permutations(mesh.names))
    wait_for(lambda: all(can_call(mesh, source, target) for source, target in pairs), "requests")


def is_healed(result):
    """Return whether a check passes, or only warns about the old Helm values or the probes of the outage."""
    return result["verdict"] == "pass" or result["code"] in ("configuration_drift", "scheduled_probes_degraded")


def test_keeper_is_refused_other_objects(mesh):
    def can(action):
        account = f"--as=system:serviceaccount:{NAMESPACE}:mesh-keeper"
        return mesh.kubectl(mesh.names[1], "auth", "can-i", *action.split(), account, check=False).strip()

    assert can(f"update configmap/{CONFIG_MAP}") == "yes"
    for action in (
        f"update configmap/{GATEWAY}",
        f"patch service/{GATEWAY_SERVICE}",
        f"patch service/{GATEWAY_SERVICE} --subresource=status",
        "update configmap/mesh-probe-schedule",
        "create configmaps",
        "list services",
        "patch endpointslices",
        "get secret/meshkit-mesh-gateway-token",
    ):
        assert can(action) == "no", action


def test_token_is_refused_other_entries(mesh):
    name = mesh.names[0]
    node = {"Node": GATEWAY, "SkipNodeUpdate": True}
    for request in (
        ("PUT", "/v1/catalog/register", node | {"Service": {"Service": "web"}}),
        ("PUT", "/v1/catalog/register", {"Node": "other", "Address": "127.0.0.1"}),
        ("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "web"}),
        ("PUT", "/v1/kv/key", "value"),
        ("GET", "/v1/acl/tokens"),
        ("GET", "/v1/agent/connect/ca/leaf/web"),
    ):
        assert "Permission denied" in call_consul(mesh, name, *request)["error"], request


def test_only_servers_reach_the_relay(mesh):
    def count_connections(place):
        curl = ("curl", "-sm3", "-w%{num_connects}", "http://consul-primary-relay:8443")
        return mesh.execute(mesh.names[1], place, *curl, check=False)

    assert count_connections(("consul-server-0", "consul")) == "1"
    assert count_connections((f"deploy/{GATEWAY}", "shutdown-delay")) == "0"


@pytest.mark.parametrize("side", [1, 0], ids=["secondary", "primary"])
def test_requests_return_after_a_new_address(mesh, side):
    wait_for_requests(mesh)
    move(mesh, 50, mesh.names[side])
    wait_for_requests(mesh)


def test_primary_has_announced_its_address(mesh):
    assert "move_announced" in mesh.kubectl(mesh.names[0], "logs", KEEPER[0])


def test_checks_and_scheduled_probes_recover(mesh):
    for name in mesh.names:
        wait_for(lambda name=name: not list_problems(mesh, name), "metrics without problems")
        listed = get_addresses(mesh.lab.get(name, "-n", NAMESPACE, "configmap", CONFIG_MAP))
        assert [listed[each].host for each in mesh.names] == [read_address(mesh, each) for each in mesh.names]
        mesh.kubectl(name, "create", "job", "now", "--from=cronjob/mesh-probe-nightly")
    for name in mesh.names:
        mesh.kubectl(name, "wait", "job/now", "--for=condition=complete", "--timeout=120s")
    mesh.wait_for_checks(is_healed)
    mesh.wait_until_healthy()


def test_resync_and_restart_keep_the_new_address(mesh):
    name = mesh.names[0]
    before = read_entry(mesh, name)
    helm = (str(toolchain.tool("helm")), f"--kubeconfig={mesh.lab.kubeconfig}", f"--kube-context={name}")
    for release in ("consul", "mesh-probe"):
        manifests = lab_processes.run(*helm, "-n", NAMESPACE, "get", "manifest", release)
        mesh.lab.kubectl(name, "apply", "-f", "-", text=manifests)
    mesh.kubectl(name, "rollout", "restart", "deployment", GATEWAY)
    mesh.kubectl(name, "rollout", "status", "deployment", GATEWAY, "--timeout=120s")
    assert read_entry(mesh, name) == before  # including the index of the last change
    wait_for_requests(mesh)


def recreate_service(mesh, name, service_name):
    service = mesh.lab.get(name, "-n", NAMESPACE, "service", service_name)
    del service["spec"]["clusterIP"], service["spec"]["clusterIPs"]
    mesh.lab.kubectl(name, "replace", "--force", "-f", "-", text=json.dumps(service))


def test_recreated_local_service_is_registered(mesh):
    name = mesh.names[1]
    recreate_service(mesh, name, GATEWAY)
    address = mesh.lab.get(name, "-n", NAMESPACE, "service", GATEWAY)["spec"]["clusterIP"]
    wait_for(lambda: read_entry(mesh, name).get("Address") == address, "the new cluster IP")
    wait_for_requests(mesh)


def test_recreated_dns_service_is_reported_and_enabling_dns_repairs_it(mesh):
    name = mesh.names[1]

    def wait_for_metric(value):
        line = f'meshkit_keeper_dns_up{{src_cluster="{name}"}} {value}'
        wait_for(lambda: line in read_metrics(mesh, name), line)

    mesh.meshkit("dns", "enable")
    wait_for_metric(1)
    recreate_service(mesh, name, DNS_SERVICE)
    mesh.lab.kubectl(
        name, "-n", "kube-system", "rollout", "restart", "deployment/coredns"
    )  # which ends its connections
    wait_for_metric(0)
    mesh.meshkit("dns", "enable")
    wait_for_metric(1)


def test_two_new_addresses_are_reported_and_federate_repairs_them(mesh):
    move(mesh, 60, *mesh.names)
    wait_for(lambda: "meshkit_gateway_address_outdated" in list_problems(mesh, mesh.names[1]), "the alert's metric")
    assert not mesh.status()["healthy"]
    mesh.federate()
    wait_for_requests(mesh)
    wait_for(lambda: not any(list_problems(mesh, name) for name in mesh.names), "metrics without problems")
    assert writes(mesh.federate("--dry-run")) == []


def test_new_address_of_restarted_primary_is_reported_and_federate_repairs_it(mesh):
    primary = mesh.names[0]
    mesh.kubectl(primary, "scale", "statefulset/consul-server", "--replicas=0")
    mesh.kubectl(primary, "wait", "pod/consul-server-0", "--for=delete", "--timeout=120s")
    move(mesh, 65, primary)
    mesh.kubectl(primary, "scale", "statefulset/consul-server", "--replicas=1")
    wait_for(lambda: "meshkit_gateway_move_pending" in list_problems(mesh, primary), "the alert's metric")
    mesh.federate()
    wait_for_requests(mesh)
    wait_for(lambda: not any(list_problems(mesh, name) for name in mesh.names), "metrics without problems")


def test_secondary_without_data_finds_the_moved_primary(mesh):
    """This test is the last one, because the primary then ignores new addresses of the secondary."""
    primary, name = mesh.names
    move(mesh, 70, primary)
    wait_for_requests(mesh)
    mesh.kubectl(name, "delete", "pvc", "-l", "component=server", "--wait=false")
    mesh.lab.delete_pods(name, NAMESPACE, "consul-server-0")
    wait_for(lambda: bool(read_entry(mesh, name)), "the gateway's entry")
    assert read_entry(mesh, name)["TaggedAddresses"]["wan"]["Address"] == read_address(mesh, name)
    path = f"/v1/catalog/services?dc={name}"
    wait_for(lambda: "mesh-gateway" in call_consul(mesh, primary, "GET", path), "requests between the servers")
