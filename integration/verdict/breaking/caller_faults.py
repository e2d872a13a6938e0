"""Cause faults that only a trace finds, because the proxies can't see them."""

from expose.apps import CALLING
from verdict.breaking.base import add, denied, with_port
from verdict.shop import PORTS

CALLER_FAULTS = {}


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
