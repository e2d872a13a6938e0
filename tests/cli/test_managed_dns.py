"""Forward zones in clusters with a node cache, Cloud DNS, the EKS add-on or a protected kube-system."""

import json
import re
import shlex
import textwrap
from dataclasses import replace

import pytest

from fakes import dns, saved_federations
from fakes.exports import FakeExports
from fakes.loopback import FileContent
from meshkit.base.errors import ForbiddenError
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.dns import dns_configuration, dns_forwarding, dns_zones
from meshkit.services.exports import export_installation

CACHE = """\
cluster.local:53 {
    bind 192.0.2.10
    forward . __PILLAR__CLUSTER__DNS__ {
        force_tcp
    }
}
.:53 {
    bind 192.0.2.10
    forward . UPSTREAM
}
"""
BYPASSING = CACHE.replace("UPSTREAM", "__PILLAR__UPSTREAM__SERVERS__")
SETTINGS = {each.key: each for each in get_catalog().dns}
both_zones = pytest.mark.parametrize(
    ("line", "zone"), [("dns enable", "consul"), ("federate --service-exports", "clusterset.local")]
)


class Lookups:
    """The lookups in eks, which fail until ``delay_s`` have passed on the virtual clock."""

    def __init__(self, world):
        self._world = world
        self.times = []
        self.delay_s = 150

    def look_up(self, datacenter):
        if datacenter != "eks":
            return ""
        self.times.append(self._world.clock.monotonic())
        return "can't resolve the name" if self.waited_s < self.delay_s else ""

    @property
    def waited_s(self):
        return self.times[-1] - self.times[0]


@pytest.fixture
def lookups(world, monkeypatch):
    found = Lookups(world)
    monkeypatch.setattr(dns_forwarding, "find_failure", lambda _, dc: found.look_up(dc.name))
    monkeypatch.setattr(export_installation, "_call", lambda _, place, __: found.look_up(place.datacenter))
    return found


@pytest.fixture
def eks(world, lookups):
    saved_federations.federate(world)
    dns.install(world)
    FakeExports(world)
    assert not lookups.times
    return world.clusters["eks"]


@pytest.fixture
def run(meshkit):
    def run(line, code=0):
        result = meshkit(*line.split())
        assert result.code == code, result.out + result.err
        return result.out + result.err

    return run


def put(cluster, kind, name, **body):
    cluster.put({"kind": kind, "metadata": {"name": name, "namespace": "kube-system"}, **body})


def put_cache(cluster, text, mounts=("node-local-dns", "kube-dns")):
    put(cluster, "ConfigMap", "node-local-dns", data={"Corefile": text})
    put(cluster, "Pod", "cache", spec={"containers": [], "volumes": [{"configMap": {"name": each}} for each in mounts]})


def use_kube_dns(cluster, server):
    cluster.remove(dns.CONFIG)
    put(cluster, "ConfigMap", "kube-dns")
    cluster.loopback.sockets = lambda _: FileContent("eks", ["search cluster.local", f"nameserver {server}"])


def protect_kube_system(manifest, _):
    if manifest["metadata"].get("namespace") == "kube-system":
        raise ForbiddenError("ValidatingAdmissionPolicy 'protect' denied request")


def list_corefiles(output):
    commands = [line for line in output.splitlines() if "update-addon" in line]
    return [json.loads(shlex.split(each)[-1])["corefile"] for each in commands]


@both_zones
@pytest.mark.parametrize("admission", [None, protect_kube_system])
def test_node_cache_stops_command_until_it_has_printed_block(eks, run, line, zone, admission):
    put_cache(eks, BYPASSING)
    eks.admission = admission

    output = run(line, 1)

    assert "edit configmap/node-local-dns" in output
    block = textwrap.dedent(re.search(rf"(?ms)^( +){zone}:53 {{.*?^\1}}\n", output)[0])
    assert ["bind", "192.0.2.10"] in dns_zones.list_plugins(block, zone)
    put_cache(eks, BYPASSING + block)
    run(line)
    assert "configmap/coredns" not in run("federate --dry-run")


def test_outdated_block_of_cache_must_be_replaced(eks, run):
    put_cache(eks, BYPASSING + "consul:53 {\n    forward . 192.0.2.99\n}\n")
    assert "replace the zone's entry" in run("dns enable", 1)


@both_zones
def test_cloud_dns_stops_command_until_user_forwards_zone(eks, run, lookups, line, zone):
    use_kube_dns(eks, SETTINGS["kube-dns"].cloud_servers[0])

    output = run(line, 1)

    assert lookups.waited_s < 30
    assert "uses Cloud DNS" in output
    assert ("exportZone: none" in output) == (zone != "consul")
    put(eks, "ConfigMap", "kube-dns", data={"stubDomains": json.dumps({zone: ["192.0.2.53"]})})
    run(line)


@pytest.mark.parametrize("setup", ["no cache", "unused ConfigMap", "placeholder", "address", "stub domains"])
def test_slow_reload_is_awaited(eks, run, lookups, setup):
    put(eks, "Service", "kube-dns", spec={"clusterIP": "192.0.2.53", "ports": []})
    match setup:
        case "unused ConfigMap":
            put_cache(eks, BYPASSING, mounts=())
        case "placeholder":
            put_cache(eks, CACHE.replace("UPSTREAM", "__PILLAR__CLUSTER__DNS__"))
        case "address":
            put_cache(eks, CACHE.replace("UPSTREAM", "192.0.2.53:53"))
        case "stub domains":
            put_cache(eks, BYPASSING)
            use_kube_dns(eks, "192.0.2.53")
    run("dns enable")
    assert lookups.waited_s >= lookups.delay_s


def test_names_that_resolve_despite_cache_are_accepted(eks, run, lookups):
    put_cache(eks, BYPASSING)
    lookups.delay_s = 0
    run("dns enable")


@both_zones
def test_protected_kube_system_names_object_and_alternative(eks, run, line, zone):
    eks.admission = protect_kube_system
    output = run(line, 1)
    assert f"{zone}: the cluster refuses the change of configmap/coredns in namespace kube-system" in output
    assert ("exportZone: none" in output) == (zone != "consul")
    assert not eks.find(Ref("Service", "meshkit-dns", "consul"))


def test_eks_add_on_gets_one_corefile_with_all_zones(eks, run):
    config = eks.find(dns.CONFIG)
    config["metadata"]["managedFields"] = [{"manager": "eks", "operation": "Apply"}]
    eks.put(config)

    (text,) = list_corefiles(run("federate --dns --service-exports"))

    assert dns_zones.has_corefile_zone(text, "consul")
    assert dns_zones.has_corefile_zone(text, "clusterset.local")
    assert list_corefiles(run("dns enable --dry-run")) == [text]
    eks.put(config | {"data": {"Corefile": text}})
    assert list_corefiles(run("destroy --yes"))[-1] == dns.COREFILE


def test_autopilot_clusters_get_zones_of_their_own(world):
    context = world.context()
    found = dns_configuration.Configuration(SETTINGS["gke-autopilot"], "10.43.0.10")
    names = set()
    for each in context.clusters:
        dc = replace(each, context=f"gke_shop_europe-west1_{each.name}")
        commands = dns_forwarding.create_commands(context, dc, found, enabled=True)
        name = re.search(r"managed-zones create (\S+)", commands)[1]
        assert re.search(rf"--gkeclusters projects/shop/locations/[a-z0-9-]+/clusters/{dc.name} ", commands)
        assert f"delete {name} " in dns_forwarding.create_commands(context, dc, found, enabled=False)
        names.add(name)
    assert len(names) == 2
