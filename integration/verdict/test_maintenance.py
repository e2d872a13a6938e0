"""Drain, shift, roll out and rotate while a plain client calls. No call may fail, and no critical alert may fire."""

import pytest
from expose.apps import CALLING, SERVING
from federation.mesh import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.usefixtures("unfederated")]

CRITICAL = 'ALERTS{severity="critical", alertstate="firing"'
WITH_DEFAULT_WAIT = f'max_over_time({CRITICAL}, rules="default"}}[1h])'
ABOUT_EXPOSURES = f'max_over_time({CRITICAL}, alertname=~"MeshExp.*"}}[1h])'
"""These also count if the rule waits for only a few seconds."""
SERVERS_WERE_DOWN = f'max_over_time({CRITICAL}, alertname="MeshProbeBudgetFastBurn", probe="rpc"}}[1h])'
"""Each datacenter has one server. If its restart for new tokens is slow, the servers' calls really use their budget."""


@pytest.fixture(scope="module", autouse=True)
def schedule(shop):
    shop.lab.meshkit("probe", "schedule", "--yes")


def drain(shop):
    shop.lab.meshkit("drain", shop.near, "both")
    yield
    shop.lab.meshkit("undrain", shop.near, "both")


def shift(shop):
    shop.lab.meshkit("shift", "both", f"{shop.far}=100")
    yield
    shop.lab.meshkit("shift", "both", "--reset")


def roll_out_application_and_proxies(shop):
    deployments = [(name, SERVING, "servers") for name in (shop.near, shop.far)] + [
        (shop.near, CALLING, "meshkit-proxy")
    ]
    for action in ("restart", "status"):
        for datacenter, namespace, name in deployments:
            shop.kubectl(datacenter, namespace, "rollout", action, f"deployment/{name}")
    yield


def rotate(shop):
    shop.lab.meshkit("shift", "both", f"{shop.far}=100")
    shop.lab.meshkit("rotate", "certificates", "gossip-key", "tokens", "mesh-ca", "--yes")
    yield


# The rotation is last, because the queries also see the alerts of earlier tests.
@pytest.mark.parametrize("operation", [drain, shift, roll_out_application_and_proxies, rotate])
def test_maintenance_raises_no_critical_alert(shop, monitors, views, operation):
    def is_quiet():
        alerts = [each for monitor in monitors for each in monitor.list_alerts("default")]
        return all(each["labels"]["severity"] != "critical" or each["state"] == "firing" for each in alerts)

    wait_for(lambda: monitors[0].query("meshkit_exposure_up == 1"), "the metrics of the proxies")
    with shop.calling("both") as client:
        for _ in operation(shop):
            client.wait_until(works=True)
            for view in ("status", "page"):
                views.wait_for(view, lambda report: report.is_healthy)
            wait_for(is_quiet, "the end of pending critical alerts")
    assert all(client.outcomes), shop.lab.meshkit("traffic", f"{SERVING}/both", "--requests", check=False).stdout
    critical = f"({WITH_DEFAULT_WAIT} unless {SERVERS_WERE_DOWN})" if operation is rotate else WITH_DEFAULT_WAIT
    assert [monitor.query(f"{critical} or {ABOUT_EXPOSURES}") for monitor in monitors] == [[], []]
