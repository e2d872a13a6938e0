"""Test reading and writing the configuration of a cluster's DNS server."""

from __future__ import annotations

from typing import Any

import pytest

from base.platforms import features
from fakes.kube import FakeCluster
from meshkit.base.errors import ConflictError, MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation.dns import dns_configuration

DC = Datacenter("aks", "aks")
ROOT = ".:53 {\n    errors\n}\n"
CUSTOM = Ref("ConfigMap", "coredns-custom", "kube-system")


def config_map(name: str, **data: str) -> Manifest:
    return {"kind": "ConfigMap", "metadata": {"name": name, "namespace": "kube-system"}, "data": data}


@pytest.fixture
def cluster() -> FakeCluster:
    made = FakeCluster()
    made.put({"kind": "Namespace", "metadata": {"name": "consul"}})
    return made


@pytest.mark.parametrize(
    ("corefile", "managers", "keys", "key"),
    [
        (ROOT, (), (), "coredns"),
        (ROOT, (("kubeadm", "Update"), ("eks", "Update")), (), "coredns"),
        (ROOT, (("eks", "Apply"),), (), "eks-add-on"),
        (f"{ROOT}import custom/*.server\n", (), (), "custom"),
        (f"{ROOT}import /etc/coredns/custom/*.server\n", (), (), "custom"),
        (f"{ROOT}# import custom/*.server\n", (), (), "coredns"),
        (ROOT, (), ("openshift-dns",), "openshift"),
        ("", (), ("eks-auto-mode",), "eks-auto-mode"),
        ("", (), ("gke-autopilot",), "gke-autopilot"),
        ("", (), (), "kube-dns"),
    ],
)
def test_dns_servers_are_detected(
    cluster: FakeCluster, corefile: str, managers: tuple[tuple[str, str], ...], keys: tuple[str, ...], key: str
) -> None:
    cluster.put(config_map("kube-dns"))
    if corefile:
        found = config_map("coredns", Corefile=corefile)
        found["metadata"]["managedFields"] = [{"manager": name, "operation": how} for name, how in managers]
        cluster.put(found)
    cluster.groups |= {"auto.gke.io", "eks.amazonaws.com"} - {features.GROUPS[each] for each in keys}
    cluster.put({"kind": "Node", "metadata": {"name": "gke-prod-1"}})
    for each in keys:
        features.add(cluster, each)

    assert dns_configuration.read(cluster, DC).setting.key == key


def test_unknown_dns_server_is_configured_by_users(cluster: FakeCluster) -> None:
    assert (dns_configuration.read(cluster, DC).name, dns_configuration.read(cluster, DC).state) == ("other", "manual")


def test_config_map_for_imported_files_is_created_and_deleted(cluster: FakeCluster) -> None:
    cluster.put(config_map("coredns", Corefile=f"{ROOT}import custom/*.server\n"))

    assert dns_configuration.write(cluster, DC, enabled=True)
    found = cluster.find(CUSTOM)
    assert found
    assert list(found["data"]) == ["meshkit.server"]

    assert dns_configuration.write(cluster, DC, enabled=False)
    assert cluster.find(CUSTOM) is None


def test_other_keys_of_a_config_map_stay(cluster: FakeCluster) -> None:
    cluster.put(config_map("coredns", Corefile=f"{ROOT}import custom/*.server\n"))
    before = cluster.put(config_map("coredns-custom", **{"corp.server": "corp.example:53 {\n}\n"}))

    dns_configuration.write(cluster, DC, enabled=True)
    dns_configuration.write(cluster, DC, enabled=False)

    found = cluster.find(CUSTOM)
    assert found
    assert found["data"] == before["data"]


def test_write_keeps_concurrent_changes(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.put(config_map("coredns", Corefile=ROOT))
    patch, newer = cluster.patch, f"{ROOT}corp.example:53 {{\n}}\n"

    def patch_late(ref: Ref, body: Manifest, **options: Any) -> Manifest:
        monkeypatch.setattr(cluster, "patch", patch)
        cluster.put(config_map("coredns", Corefile=newer))
        return patch(ref, body, **options)

    monkeypatch.setattr(cluster, "patch", patch_late)
    assert dns_configuration.write(cluster, DC, enabled=True)

    found = cluster.find(Ref("ConfigMap", "coredns", "kube-system"))
    assert found
    assert found["data"]["Corefile"].endswith(newer)
    assert dns_configuration.write(cluster, DC, enabled=False)


def test_write_gives_up_after_many_conflicts(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.put(config_map("coredns", Corefile=ROOT))

    def conflict(*_: object, **__: object) -> None:
        raise ConflictError("the object has been modified")

    monkeypatch.setattr(cluster, "patch", conflict)
    with pytest.raises(MeshkitError, match="other clients keep changing configmap/coredns"):
        dns_configuration.write(cluster, DC, enabled=True)


@pytest.mark.parametrize("place", ["coredns", "coredns-custom"])
def test_zone_of_users_stays_alone(cluster: FakeCluster, place: str) -> None:
    """If a user has configured the zone, meshkit doesn't add it. CoreDNS does not start with duplicate zones."""
    texts = {"coredns": f"{ROOT}import custom/*.server\n", "coredns-custom": ""}
    texts[place] += "consul:53 {\n    forward . 10.43.0.53\n}\n"
    for name, text in texts.items():
        cluster.put(config_map(name, **{"Corefile" if name == "coredns" else "corp.server": text}))

    assert dns_configuration.read(cluster, DC).user_object == f"configmap/{place}"
    assert not dns_configuration.write(cluster, DC, enabled=True)


IMPORTS = ".:53 {\n    import custom/*.override\n}\nimport custom/*.server\nimport /etc/coredns/*.conf\n"
CONSUL = "consul:53 {\n    forward . 10.43.0.53\n}\n"


@pytest.mark.parametrize(
    ("place", "key", "text", "state"),
    [
        ("coredns", "NodeHosts", "10.0.0.2 consul\n", "disabled"),
        ("coredns", "Corefile-backup", CONSUL, "disabled"),
        ("coredns", "consul.conf", CONSUL, "user-defined"),
        ("coredns", "loop.conf", "import *.conf\n", "disabled"),
        ("coredns-custom", "corp.db", "consul IN A 10.0.0.2\n", "disabled"),
        ("coredns-custom", "consul.server.off", CONSUL, "disabled"),
        ("coredns-custom", "a.server", CONSUL.replace(":53", ":5353"), "disabled"),
        ("coredns-custom", "a.server", CONSUL.replace("consul:53", "tls://consul"), "disabled"),
        ("coredns-custom", "a.override", "rewrite name consul consul.consul.svc.cluster.local\n", "disabled"),
        ("coredns-custom", "a.override", "forward Consul. 10.43.0.53\n", "user-defined"),
        ("kube-dns", "stubDomains", '{"consul": ["10.43.0.53"]}', "disabled"),
    ],
)
def test_only_files_that_coredns_loads_count(cluster: FakeCluster, place: str, key: str, text: str, state: str) -> None:
    cluster.put(config_map("coredns", Corefile=IMPORTS, **({key: text} if place == "coredns" else {})))
    if place != "coredns":
        cluster.put(config_map(place, **{key: text}))

    assert dns_configuration.read(cluster, DC).state == state
    assert dns_configuration.has_zone(cluster) == (state == "user-defined")


@pytest.mark.parametrize(
    "text",
    [
        '{"consul" : ["10.0.0.2"]}',
        '{"consul" : ["10.0.0.2"], "corp" : ["10.0.0.3"]}\n',
        '{ "corp" : ["10.0.0.3"], "consul" : ["10.0.0.2"] }',
        '{"Consul.": ["10.0.0.2", "10.0.0.3"]}',
    ],
)
def test_stub_domain_of_users_stays(cluster: FakeCluster, text: str) -> None:
    cluster.put(config_map("kube-dns", stubDomains=text))

    assert dns_configuration.read(cluster, DC).state == "user-defined"
    assert not dns_configuration.write(cluster, DC, enabled=True)
    assert not dns_configuration.write(cluster, DC, enabled=False)


def test_own_stub_domain_is_removed_without_the_service(cluster: FakeCluster) -> None:
    cluster.put(config_map("kube-dns", stubDomains='{"corp" : ["10.0.0.3"]}'))
    dns_configuration.write(cluster, DC, enabled=True)
    cluster.delete(Ref("Service", "meshkit-dns", DC.namespace))

    assert dns_configuration.read(cluster, DC).state == "outdated"
    assert dns_configuration.write(cluster, DC, enabled=False)
    found = dns_configuration.read(cluster, DC)
    assert found.current == '{"corp" : ["10.0.0.3"]}'
    assert dns_configuration.ADDRESS_ANNOTATION not in str(found.found)


def test_stub_domain_of_an_earlier_version_is_recognized(cluster: FakeCluster) -> None:
    found = config_map("kube-dns", stubDomains='{"consul" : ["10.0.0.2"]}')
    fields = {"f:data": {"f:stubDomains": {}}}
    found["metadata"]["managedFields"] = [{"manager": "meshkit", "operation": "Update", "fieldsV1": fields}]
    cluster.put(found)

    assert dns_configuration.read(cluster, DC).state == "outdated"
