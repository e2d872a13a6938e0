"""Compare the table of differences between Consul's versions with the lab's Consul."""

import json

import pytest
from federation.mesh import NAME, SERVER, SETTLED_S, wait_for
from lab_clusters import CONSUL_VERSION, ENVOY_VERSION_CHECK

from meshkit.base.errors import UnreachableError
from meshkit.base.events import ignore
from meshkit.base.model.exposure import Place
from meshkit.diagnosis.trace.exposed.collect.exposure_survey import read_routes
from meshkit.mesh.consul import capabilities
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.federation.state_directory import State
from meshkit.services.expose import proxy_installation
from meshkit.services.expose.planning.site_configs import get_identity

pytestmark = pytest.mark.lab


def test_status_shows_version_of_program(federated):
    for dc in federated.status()["datacenters"]:
        program = json.loads(federated.execute(dc["context"], SERVER, "consul", "version", "-format=json"))
        assert dc["consul"] == program["Version"] == CONSUL_VERSION


def test_only_old_servers_show_catalog_without_token(federated):
    found = federated.execute(federated.names[1], SERVER, "curl", "-sk", "https://127.0.0.1:8501/v1/catalog/services")
    assert bool(json.loads(found)) == capabilities.DNS_TOKEN.is_missing_in(CONSUL_VERSION)


def test_servers_refuse_cached_certificate_without_token(federated):
    """Consul 1.17 to 2.0 refuse only the certificates that they haven't cached (CVE-2026-105765)."""
    datacenter = federated.names[0]
    send = "curl -sk -o /dev/null -w '%{http_code} ' https://127.0.0.1:8501/v1/agent/connect/ca/leaf/cached"
    with_token = f'printf "X-Consul-Token: %s" "$(cat /secrets/initial_management/value)" | {send} -H @-'
    assert federated.execute(datacenter, SERVER, "sh", "-c", f"{with_token}; {send}").split() == ["200", "403"]


def test_check_finds_that_servers_require_tokens(federated):
    results = json.loads(federated.meshkit("check", "-o", "json", check=False).stdout)
    assert [each["verdict"] for each in results if each["category"] == "access"] == ["pass"] * 5


def test_servers_of_both_roles_block_acl_bootstrap(federated):
    """Consul itself refuses only after the first leader has created a management token."""
    for name in federated.names:
        answer = federated.execute(name, SERVER, "curl", "-sk", "-XPUT", "https://127.0.0.1:8501/v1/acl/bootstrap")
        assert "Endpoint is blocked" in answer


def test_only_old_servers_get_spare_entries(federated):
    found = federated.meshkit("consul", "--", "watch", "-type=service", "-service=mesh-gateway").stdout
    assert ("spare-1" in found) == capabilities.UNLIMITED_XDS_STREAMS.is_missing_in(CONSUL_VERSION)


def test_only_old_servers_refuse_failover(federated):
    done = federated.meshkit("failover", "web", "--to", federated.names[0], "--dry-run", check=False)
    is_old = capabilities.ENVOY_EXTENSIONS.is_missing_in(CONSUL_VERSION)
    assert (done.returncode, "needs Consul 1.16 or later" in done.stderr) == (int(is_old), is_old)


@pytest.mark.parametrize(
    ("capability", "command", "word"),
    [
        (ENVOY_VERSION_CHECK, "connect envoy", "-ignore-envoy-compatibility"),
        (capabilities.LEADERSHIP_TRANSFER, "operator raft", "transfer-leader"),
    ],
)
def test_help_of_program_agrees_with_table(federated, capability, command, word):
    text = federated.execute(federated.names[0], SERVER, "sh", "-c", f"consul {command} -help 2>&1; true")
    assert "Usage" in text
    assert (word not in text) == capability.is_missing_in(CONSUL_VERSION)


def test_gateway_gets_route_to_each_new_namespace(federated, monkeypatch):
    """With one write for each entry, the gateways of Consul 1.14 miss up to half of them."""
    monkeypatch.setenv("KUBECONFIG", str(federated.lab.kubeconfig))
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(federated.lab.state))
    datacenter = federated.names[1]
    places = [Place(datacenter, f"new-{number}") for number in range(30)]
    with consul_connections.connect(State(NAME).identity().federation, State(NAME), ignore, SETTLED_S) as context:

        def has_route(place):
            return list(read_routes(context, datacenter, get_identity(place)).values()) == [{("127.0.0.1", 20000)}]

        def has_all_routes():
            try:
                return all(map(has_route, places))
            except UnreachableError:  # on a busy machine, Envoy's admin interface can time out during the update
                return False

        assert not has_route(places[0])
        try:
            for place in places:
                proxy_installation.register(context, datacenter, get_identity(place), "127.0.0.1")
            wait_for(has_all_routes, "all routes")
        finally:
            for place in places:
                context.consul(datacenter).deregister_node(get_identity(place))
