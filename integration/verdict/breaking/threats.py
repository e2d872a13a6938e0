"""Cause faults that leave the calls of an exposure working."""

import base64

from expose.apps import CALLING, SERVING
from verdict.breaking.base import PROXY, REPAIR, TASK, add, changed, with_config, with_port
from verdict.shop import PORTS

THREATS = {}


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
