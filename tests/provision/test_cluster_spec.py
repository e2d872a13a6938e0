"""Test the keys of mesh.yaml that describe clusters."""

import pytest

from meshkit.base.errors import UsageError
from meshkit.mesh.federation.mesh_yaml import mesh_file
from meshkit.provision.cluster_records import Record
from meshkit.provision.cluster_spec import Backend, ClusterSpec
from meshkit.provision.tofu_configuration import choose_networks

AWS, GCP = "cloud: aws, region: eu-west-1", "cloud: gcp, region: europe-west1"


@pytest.fixture
def load(tmp_path):
    def read(keys, more="", name="b"):
        first = "a: {cloud: azure, region: westeurope, network: 10.1.0.0/16, zones: [1, 2]}"
        (tmp_path / "mesh.yaml").write_text(f"datacenters:\n  {first}\n  {name}: {{{keys}}}\n{more}")
        return mesh_file.load_file(tmp_path / "mesh.yaml")

    return read


def test_file_needs_no_quotes_around_numbers(load, tmp_path):
    found = load(f"{AWS}, version: 1.35, account: 123456789012, servers: 3", "applications: [digits, shop/app.yaml]")
    assert found.clusters["b"] == ClusterSpec(cloud="aws", region="eu-west-1", version="1.35", account="123456789012")
    assert found.federation.contexts == {"a": "a", "b": "b"}
    assert (found.digits, found.applications) == (("a", "b"), (tmp_path / "shop/app.yaml",))


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("cloud: amazon", "cloud: expected aws, azure, gcp or lab"),
        ("cloud: aws", "region: missing"),
        ("cloud: aws, region: westeurope", "such as eu-west-1"),
        ("cloud: lab", "can't reach clusters in clouds"),
        ("servers: 1", "or the key cloud"),
        ("context: a", "already uses context a"),
        ("context: b, nodes: 3", "nodes: applies only"),
        (f"{AWS}, context: b", "can't be combined with cloud"),
        (f"{AWS}, node: 3", "did you mean nodes"),
        (f"{AWS}, nodes: 0", "from 1 to 100"),
        (f"{AWS}, version: 1.40", "put text in quotes"),
        (f"{AWS}, network: 10.1.128.0/17", "overlaps 10.1.0.0/16 of datacenter a"),
        (f"{AWS}, network: 172.20.0.0/16", "Kubernetes Services"),
        (f"{AWS}, network: 10.2.0.0/24", "from /16 to /18"),
        (f"{AWS}, allowedRanges: [10.0.0.0/8]", "public IPv4 CIDR"),
        (f"{AWS}, allowedRanges: [203.0.113.7]", "public IPv4 CIDR"),
        (f"{AWS}, subnets: [subnet-1]", "at least 2 subnets"),
        (f"{AWS}, subnets: [subnet-1, subnet-2], network: 10.2.0.0/16", "can't be combined with subnets"),
        (f"{AWS}, zones: [eu-west-1a, us-east-1a]", "such as eu-west-1a"),
        (f"{AWS}, gpuSize: e2-standard-2", "instance type"),
        (f"{GCP}, tags: {{Team: a}}", "lowercase"),
        (f"{AWS}, subnets: [subnet-1, subnet-2], zones: [eu-west-1a, eu-west-1b]", "zones: can't be combined"),
        ("cloud: azure, region: eastus, network: 172.31.0.0/16", "AKS reserves"),
        (f"{GCP}, network: 10.2.0.0/18, spotNodes: 30", "only 32 nodes"),
        (f"{GCP}, nodes: 100, spotNodes: 29", "only 128 nodes"),
        (f"{GCP}, admins: [me]", "IAM roles"),
    ],
)
def test_invalid_cluster_is_refused_with_its_line(load, keys, expected):
    with pytest.raises(UsageError, match=rf"mesh.yaml:[13]: .*{expected}"):
        load(keys)


def test_name_that_cloud_refuses_is_refused(load):
    with pytest.raises(UsageError, match="at most 33 characters"):
        load(GCP, name="b" * 29)


@pytest.mark.parametrize("config", ["{bucket: b, secret_key: canary}", "canary", "{region: canary}"])
def test_invalid_backend_is_refused_without_its_values(load, config):
    with pytest.raises(UsageError, match=r"state\.config") as raised:
        load(AWS, f"state: {{backend: s3, config: {config}}}")
    assert "canary" not in raised.value.message + raised.value.detail


def test_each_state_has_own_path_in_bucket():
    backend = Backend(backend="gcs", config={"bucket": "b", "prefix": "team/"})
    assert backend.create_block("mesh/a") == {"gcs": {"bucket": "b", "prefix": "team/mesh/a"}}


def test_default_networks_are_separate_and_stay():
    specs = {f"dc{number}": ClusterSpec(cloud="aws") for number in range(100)}
    chosen = choose_networks(specs, {"dc7": "10.9.0.0/16"})
    assert len({spec.network for spec in chosen.values()}) == 100
    assert chosen["dc7"].network == "10.9.0.0/16"
    with pytest.raises(UsageError, match="overlaps"):
        choose_networks(specs | {"new": ClusterSpec(cloud="gcp", network="10.9.0.0/17")}, {"dc7": "10.9.0.0/16"})


def test_cost_names_sizes_without_price():
    assert Record("a", "a", ClusterSpec(cloud="aws")).estimate_cost() == (0.32, ())
    assert Record("a", "a", ClusterSpec(cloud="aws", gpuNodes=1, gpuSize="p9.big")).estimate_cost()[1] == ("p9.big",)


def test_application_outside_list_gets_example_of_list(load):
    with pytest.raises(UsageError, match=r'such as \[digits, app.yaml\], not "digits"'):
        load(AWS, "applications: digits")
