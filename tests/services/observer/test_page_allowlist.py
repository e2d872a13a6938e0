"""Test which pages the observer relays, and which parts of them."""

import pytest

from meshkit.base.model.observer_protocol import Request
from meshkit.diagnosis.trace.mesh.path_settings import KINDS
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.common_values import FIRST_UPSTREAM_PORT
from meshkit.services.observer.pod.page_allowlist import Allowlist, Scope
from meshkit.services.observer.pod.relay_tunnels import RelayError

ON_CALL = Scope(is_on_call=True)
SHOP = Scope(namespaces=frozenset({"shop"}))
CONSUL = ("consul-server-0", "consul", 8501)
GATEWAY = ("consul-mesh-gateway-1", "consul", 19000)
SHARED = ("meshkit-proxy-1", "meshkit-system", 9100)


def check(scope, port, path):
    (page,) = Allowlist("consul", "meshkit-system").check(Request(*port, [path]), scope)
    return page


def test_pages_that_commands_read_are_relayed():
    for path in (
        envoy_admin.CERTS,
        envoy_admin.CLUSTERS,
        envoy_admin.CONFIG,
        envoy_admin.STATS,
        envoy_admin.SERVER_INFO,
        envoy_admin.REFUSAL_STATS,
    ):
        check(ON_CALL, GATEWAY, path)
    for kind in KINDS:
        check(ON_CALL, CONSUL, f"/v1/config/{kind}?consistent=")
    check(ON_CALL, ("mesh-probe-1", "consul", FIRST_UPSTREAM_PORT), "/")


@pytest.mark.parametrize(
    ("scope", "port", "path"),
    [
        (Scope(), SHARED, "/status"),
        (ON_CALL, GATEWAY, envoy_admin.BOOTSTRAP),
        (ON_CALL, GATEWAY, "/quitquitquit"),
        (ON_CALL, GATEWAY, "/stats/../config_dump"),
        (ON_CALL, GATEWAY, "/stats\n"),
        (ON_CALL, CONSUL, "/v1/acl/token/self"),
        (ON_CALL, CONSUL, "/v1/config/inline-certificate"),
        (ON_CALL, CONSUL, "/v1/catalog/service/../../acl/token/self"),
        (ON_CALL, CONSUL, "/v1/catalog/service/..%2f..%2facl"),
        (ON_CALL, ("consul-server-0", "shop", 8501), "/v1/status/leader"),
        (ON_CALL, ("meshkit-proxy-1/../web", "shop", 9100), "/status"),
        (ON_CALL, ("meshkit-proxy-1", "shop", 19000), "/stats"),
        (SHOP, ("meshkit-proxy-1", "bank", 9100), "/requests"),
        (SHOP, ("mesh-probe-1", "consul", 9100), "/outages"),
        (SHOP, CONSUL, "/v1/config/service-router"),
        (SHOP, SHARED, "/request"),
        (SHOP, SHARED, "/request?key=shop_bank.80"),
        (SHOP, SHARED, "/request?key=db_shop_db_bank.80"),
        (SHOP, SHARED, "/request?key=api_shop.80&key=api_bank.80"),
    ],
)
def test_other_pages_are_refused(scope, port, path):
    with pytest.raises(RelayError):
        check(scope, port, path)


def test_pod_gets_only_the_checked_query():
    page = check(SHOP, SHARED, "/request?key=api_bank.80&key=api_shop.80&path=a b\r\n")
    assert page.target == "/request?key=api_shop.80&path=a%20b%0D%0A"


def test_team_gets_only_own_entries_also_in_unknown_fields():
    own = [{"key": "api_shop.80"}, {"service": "db-0.aks.db_shop"}]
    page = {"complete_s": 3, "new": [*own, {"key": "api_bank.80"}, {}, "text"], "open": {"to.api_bank.80.shop": 1}}
    assert check(SHOP, SHARED, "/requests").trim(page) == {"complete_s": 3, "new": own, "open": {}}
