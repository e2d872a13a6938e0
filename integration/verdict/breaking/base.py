"""Define how to break an exposure in real clusters. Each breakage yields, and then undoes what no hint repairs."""

import json
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass

from expose.apps import CALLING, SERVING
from federation.mesh import wait_for
from verdict.shop import SERVICES

from meshkit.base.model.exposure import Place
from meshkit.services.expose.planning.site_configs import get_identity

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
    shop.lab.apply(shop.get_context(datacenter), namespace, policy)
    try:
        yield
    finally:
        shop.kubectl(datacenter, namespace, "delete", "networkpolicy/deny")
