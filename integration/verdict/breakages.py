"""Break the paths of exposures in real clusters. Each function yields, and then undoes what no hint repairs."""

import base64
import json
import os
import signal
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass

from expose.apps import CALLING, SERVING
from federation.mesh import wait_for
from tracing.world import envoy_of
from verdict.shop import PORTS, SERVICES, create_service

from meshkit.expose.proxy_config import get_identity
from meshkit.model.exposure import Place

PROXY = "meshkit-proxy"
DEPLOYMENT = f"deployment/{PROXY}"
DOWN = "MeshExposureDown"
ABSENT = "MeshExposureProxiesAbsent"
REPAIR = "MeshProxyNeedsRepair"
TASK = "MeshProxyTaskFailing"


@dataclass(frozen=True)
class Breakage:
    """A fault. ``code`` is the cause that the views report, and ``traced`` a more exact one that a trace finds.

    ``call`` is the client's call. With ``is_repaired``, the hint of ``status`` must repair the fault.
    """

    run: Callable
    code: str
    call: str = "web"
    alert: str = DOWN
    traced: str = ""
    is_repaired: bool = False


OUTAGES, THREATS, CALLER_FAULTS = {}, {}, {}
"""By name: faults that fail calls, faults that leave them working, and faults that the proxies can't see."""


def add(group, code, **fields):
    def decorate(function):
        group[function.__name__] = Breakage(contextmanager(function), code, **fields)
        return function

    return decorate


def list_proxies(shop, datacenter=None, namespace=CALLING):
    return shop.read(datacenter or shop.near, namespace, "pods", "-l", "meshkit.dev/proxy")["items"]


def wait_for_proxies(shop):
    shop.kubectl(shop.near, CALLING, "rollout", "status", DEPLOYMENT)
    wait_for(lambda: len(list_proxies(shop)) == 2, "the end of old proxies")


def get_identities(shop):
    return get_identity(Place(shop.near, CALLING)), get_identity(Place(shop.far, SERVING))


@contextmanager
def changed(shop, datacenter, namespace, name, change):
    """Patch an object, and restore the values afterwards. ``change`` has one key, and keys below it."""
    ((part, values),) = change.items()
    before = shop.read(datacenter, namespace, name)[part]
    shop.patch(datacenter, namespace, name, change)
    try:
        yield
    finally:
        shop.patch(datacenter, namespace, name, {part: {key: before.get(key) for key in values}})


def with_port(shop, service, **fields):
    return changed(shop, shop.far, SERVING, f"service/{service}", {"spec": {"ports": [SERVICES[service] | fields]}})


def with_config(shop, datacenter, namespace, change):
    config = json.loads(shop.read(datacenter, namespace, f"configmap/{PROXY}")["data"]["config.json"])
    change(config)
    return changed(shop, datacenter, namespace, f"configmap/{PROXY}", {"data": {"config.json": json.dumps(config)}})


def change_import(shop, service, **fields):
    (port,) = shop.read(shop.near, CALLING, f"service/{service}")["spec"]["ports"]
    shop.patch(shop.near, CALLING, f"service/{service}", {"spec": {"ports": [port | fields]}})


@contextmanager
def scaled_to_zero(shop, datacenter, namespace, name):
    with changed(shop, datacenter, namespace, name, {"spec": {"replicas": 0}}):
        yield
    shop.kubectl(datacenter, namespace, "rollout", "status", name)


@contextmanager
def denied(shop, datacenter, namespace, direction, selector):
    spec = {"podSelector": {"matchLabels": selector}, "policyTypes": [direction]}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny"}, "spec": spec}
    shop.apply(datacenter, namespace, policy)
    try:
        yield
    finally:
        shop.kubectl(datacenter, namespace, "delete", "networkpolicy/deny")


# The name that callers use


@add(OUTAGES, "import_missing", is_repaired=True)
def import_deleted(shop):
    shop.kubectl(shop.near, CALLING, "delete", "service/web")
    yield


@add(OUTAGES, "import_missing", is_repaired=True)
def import_selects_other_pods(shop):
    shop.patch(shop.near, CALLING, "service/web", {"spec": {"selector": {"app": "other"}}})
    yield


@add(OUTAGES, "import_missing", call="redis", is_repaired=True)
def tcp_import_has_other_port(shop):
    change_import(shop, "redis", port=6380)
    yield


@add(OUTAGES, "import_missing", is_repaired=True)
def import_deleted_after_port_changed(shop):
    with with_port(shop, "web", port=81):
        shop.kubectl(shop.near, CALLING, "delete", "service/web")
        yield


@add(OUTAGES, "import_missing", call="db", is_repaired=True)
def record_of_member_deleted(shop):
    shop.kubectl(shop.near, CALLING, "delete", "endpointslice/meshkit-db")
    yield


@add(OUTAGES, "import_unreachable", call="redis")
def dns_down(shop):
    with scaled_to_zero(shop, shop.near, "kube-system", "deployment/coredns"):
        yield


@add(OUTAGES, "import_unreachable", call="redis", is_repaired=True)
def policy_of_proxies_admits_no_callers(shop):
    rules = shop.read(shop.near, CALLING, f"networkpolicy/{PROXY}")["spec"]["ingress"]
    with_ports = [rule for rule in rules if "ports" in rule]
    shop.patch(shop.near, CALLING, f"networkpolicy/{PROXY}", {"spec": {"ingress": with_ports}})
    yield


# The proxies


@add(OUTAGES, "proxies_missing", alert=ABSENT, is_repaired=True)
def calling_proxies_deleted(shop):
    shop.kubectl(shop.near, CALLING, "delete", DEPLOYMENT)
    yield


@add(OUTAGES, "proxies_missing", is_repaired=True)
def serving_proxies_scaled_to_zero(shop):
    shop.scale(shop.far, SERVING, DEPLOYMENT, 0)
    yield


@add(OUTAGES, "proxies_missing", call="redis", is_repaired=True)
def service_of_serving_proxies_deleted(shop):
    shop.kubectl(shop.far, SERVING, "delete", f"service/{PROXY}")
    yield


@add(OUTAGES, "proxies_not_ready", alert=ABSENT)
def proxies_start_without_their_secret(shop):
    shop.kubectl(shop.near, CALLING, "delete", f"secret/{PROXY}-cache")
    with changed(shop, shop.near, CALLING, f"secret/{PROXY}", {"data": {"token": base64.b64encode(b"none").decode()}}):
        shop.kubectl(shop.near, CALLING, "delete", "pods", "-l", "meshkit.dev/proxy", "--now")
        yield
    shop.expose("both")
    wait_for_proxies(shop)


@add(OUTAGES, "proxies_envoy_silent", alert=ABSENT)  # the scrapes end before the agents give up
def envoys_hang(shop):
    envoys = [envoy_of(each["status"]["podIP"]) for each in list_proxies(shop)]
    for pid in envoys:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in envoys:
            os.kill(pid, signal.SIGCONT)


@add(OUTAGES, "proxies_outdated", alert=ABSENT)
def proxies_lack_import(shop):
    def change(config):
        config.update(digest="old", imports=[each for each in config["imports"] if each["name"] != "web"])

    with with_config(shop, shop.near, CALLING, change):
        yield


@add(OUTAGES, "proxies_connection_limit", call="redis", traced="proxies_connection_closed")
def connection_limit_reached(shop):
    with with_config(shop, shop.near, CALLING, lambda config: config["limits"].update(connections=1)):
        hold = "while [ -e /tmp/hold ]; do redis-cli -h redis blpop nothing 0; sleep 1; done"
        shop.run(f"touch /tmp/hold; for _ in 1 2 3 4; do ({hold}) > /dev/null 2>&1 & done")
        yield
        shop.run("rm /tmp/hold; killall redis-cli")


@add(OUTAGES, "proxies_memory_limit")
def memory_limit_reached(shop):
    variable = ("set", "env", DEPLOYMENT, "--containers=init")
    shop.kubectl(shop.near, CALLING, *variable, "ENVOY_MEMORY_BYTES=1000000")
    wait_for_proxies(shop)
    yield
    shop.kubectl(shop.near, CALLING, "rollout", "undo", DEPLOYMENT)
    wait_for_proxies(shop)


# Between the proxies


@add(OUTAGES, "exposure_denied", is_repaired=True)
def intention_denies(shop):
    shop.lab.meshkit("deny", *get_identities(shop))
    yield


@add(OUTAGES, "exposure_denied", call="redis", is_repaired=True)
def intention_deleted(shop):
    shop.lab.meshkit("intentions", "delete", *get_identities(shop))
    yield


@add(OUTAGES, "exposure_drained", is_repaired=True)
def last_datacenter_drained(shop):
    shop.lab.meshkit("drain", shop.far, "web", "--force")
    yield


@add(OUTAGES, "proxies_not_registered", is_repaired=True)
def proxies_deregistered(shop):
    # With their token, the proxies would register again.
    shop.patch(shop.far, SERVING, f"secret/{PROXY}", {"data": {"token": base64.b64encode(b"none").decode()}})
    with shop.connect() as context:
        context.consul(shop.far).deregister_node(get_identities(shop)[1])
    yield


@add(OUTAGES, "proxies_no_response", traced="gateway_down")
def gateway_down(shop):
    with scaled_to_zero(shop, shop.far, "consul", "deployment/consul-mesh-gateway"):
        yield


@add(OUTAGES, "jwt_keys_missing", call="secure")
def keys_of_issuer_unreachable(shop):
    def change(config):
        next(each for each in config["exports"] if each["jwt"])["jwt"]["keys"] = "https://127.0.0.1:1/keys"

    with with_config(shop, shop.far, SERVING, change):
        yield


# The applications


@add(OUTAGES, "application_no_pods")
def pods_not_ready(shop):
    shop.run("rm /tmp/ready", SERVING, "deployment/servers", shop.far)
    yield
    shop.run("touch /tmp/ready", SERVING, "deployment/servers", shop.far)


@add(OUTAGES, "application_no_pods", call="redis")
def service_deleted(shop):
    shop.kubectl(shop.far, SERVING, "delete", "service/redis")
    yield
    shop.apply(shop.far, SERVING, create_service("redis"))


@add(OUTAGES, "application_no_pods")
def port_renamed(shop):
    with with_port(shop, "web", name="other"):
        yield


@add(OUTAGES, "application_no_pods", call="db")
def member_has_no_pod(shop):
    with changed(shop, shop.far, SERVING, "service/db", {"spec": {"selector": {"app": "db", "other": "label"}}}):
        yield
    shop.patch(shop.far, SERVING, "service/db", {"spec": {"selector": {"other": None}}})


@add(OUTAGES, "application_refuses")
def target_port_closed(shop):
    with with_port(shop, "web", targetPort=PORTS["closed"]):
        yield


@add(OUTAGES, "application_refuses", call="redis")
def tcp_target_port_closed(shop):
    with with_port(shop, "redis", targetPort=PORTS["closed"]):
        yield


@add(OUTAGES, "application_unreachable", call="redis")
def policy_denies_proxies(shop):
    with denied(shop, shop.far, SERVING, "Ingress", {"app": "servers"}):
        yield


@add(OUTAGES, "requests_failing", traced="application_errors")
def application_returns_errors(shop):
    with with_port(shop, "web", targetPort=PORTS["failing"]):
        yield


@add(OUTAGES, "requests_failing", traced="application_closes")
def application_closes_connections(shop):
    with with_port(shop, "web", targetPort=PORTS["closing"]):
        yield


@add(OUTAGES, "requests_failing", traced="application_slow")
def application_hangs(shop):
    with with_port(shop, "web", targetPort=PORTS["silent"]):
        yield


@add(OUTAGES, "requests_failing", traced="application_protocol")
def application_uses_other_protocol(shop):
    with with_port(shop, "web", targetPort=PORTS["ssh"]):
        yield


@add(OUTAGES, "proxies_no_response")
def link_cut(shop):
    shop.lab.meshkit("lab", "cut", *shop.lab.names)
    try:
        yield
    finally:
        shop.lab.meshkit("lab", "heal", *shop.lab.names)


# Faults that leave the calls working


@add(THREATS, "proxies_token_rejected", alert=REPAIR, is_repaired=True)
def token_replaced(shop):
    shop.patch(shop.near, CALLING, f"secret/{PROXY}", {"data": {"token": base64.b64encode(b"none").decode()}})
    yield


@add(THREATS, "proxies_consul_failed", alert=TASK)
def consul_unreachable(shop):
    with with_config(shop, shop.near, CALLING, lambda config: config.update(consul="127.0.0.1:1")):
        yield


@add(THREATS, "proxies_object_missing", alert=REPAIR, is_repaired=True)
def cache_deleted(shop):
    shop.kubectl(shop.near, CALLING, "delete", f"secret/{PROXY}-cache")
    yield


@add(THREATS, "proxies_object_missing", alert=REPAIR, is_repaired=True)
def program_deleted(shop):
    shop.kubectl(shop.near, CALLING, "delete", f"configmap/{PROXY}-program")
    yield


@add(THREATS, "proxies_object_missing", alert=REPAIR, is_repaired=True)
def own_policy_deleted(shop):
    shop.kubectl(shop.near, CALLING, "delete", f"networkpolicy/{PROXY}")
    yield
    for name in shop.list_exposures():  # no test has shown yet that the new policy isolates them
        shop.lab.meshkit("expose", "verify", f"{SERVING}/{name}")


@add(THREATS, "proxies_task_failed", alert=TASK)
def rules_damaged(shop):
    with changed(shop, shop.near, CALLING, "configmap/meshkit-traffic", {"data": {"config.json": "{"}}):
        yield


@add(THREATS, "proxies_account_rejected", alert=REPAIR)
def permissions_removed(shop):
    role = shop.read(shop.near, CALLING, f"role/{PROXY}")
    shop.patch(
        shop.near, CALLING, f"role/{PROXY}", {"rules": [r for r in role["rules"] if "services" not in r["resources"]]}
    )
    yield
    shop.patch(shop.near, CALLING, f"role/{PROXY}", {"rules": role["rules"]})


@add(THREATS, "proxies_config_rejected", alert=TASK)
def envoy_rejects_configuration(shop):
    with with_config(shop, shop.near, CALLING, lambda config: config["limits"].update(window_bytes=1)):
        yield


@add(THREATS, "application_no_pods", call="both", alert="MeshExposureDegraded")
def one_of_two_datacenters_has_no_pods(shop):
    with changed(shop, shop.far, SERVING, "service/both", {"spec": {"selector": {"app": "other"}}}):
        yield


@add(THREATS, "application_refuses", call="both", alert="MeshExposureDegraded")
def spare_datacenter_refuses(shop):
    with with_port(shop, "both", targetPort=PORTS["closed"]):
        yield


@add(THREATS, "port_changed", alert="")
def port_changed(shop):
    with with_port(shop, "web", port=81):
        yield


# Faults that only a trace finds


@add(CALLER_FAULTS, "caller_egress_denied")
def policy_denies_client(shop):
    with denied(shop, shop.near, CALLING, "Egress", {"app": "client"}):
        yield


@add(CALLER_FAULTS, "jwt_required", call="anonymous")
def client_sends_no_token(shop):
    del shop
    yield


@add(CALLER_FAULTS, "application_rejects_proxy", call="redis")
def server_greets_with_error(shop):
    with with_port(shop, "redis", targetPort=PORTS["mysql"]):
        yield
