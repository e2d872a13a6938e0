"""Break exposures while a plain client calls them. ``status`` and an alert must agree with the client.

The other views use the same evaluation as ``status``, so only some outages are tested with all of them.
"""

import json
import time

import pytest
from expose.apps import CALLING, SERVING
from lab_clusters import CUTS_LINKS
from pasting.shell import paste
from verdict.breaking.base import DOWN
from verdict.breaking.caller_faults import CALLER_FAULTS
from verdict.breaking.outages import OUTAGES
from verdict.breaking.threats import THREATS
from verdict.monitoring import WAITING_S
from verdict.shop import SERVICES

from hint_commands import find_commands
from meshkit.clusters.concurrent_calls import call_each

pytestmark = [pytest.mark.lab, CUTS_LINKS]

MAX_DELAY_S = 60.0
ALL_VIEWS = ("status", "page", "check", "list", "api")
IN_ALL_VIEWS = ("import_deleted", "gateway_down", "application_returns_errors")


@pytest.fixture(scope="module", autouse=True)
def exposures(shop, tmp_path_factory):
    for name in ("web", "redis", "db"):
        shop.expose(name, only_far=True)
    shop.expose_with_jwt(tmp_path_factory.mktemp("keys"))


@pytest.fixture(autouse=True)
def healthy_start(views):
    wait_for_recovery(views, ["page"])


def wait_for_recovery(views, names=("status",)):
    """Wait until no alert fires, and these views report no problem."""
    views.wait_for("alerts", lambda report: not report.codes - {"MeshExposureErrors"} and report.is_healthy)
    call_each(lambda name: views.wait_for(name, lambda report: report.is_healthy and not report.codes), names)


def trace(shop, call):
    """Return the codes of all findings of a trace."""
    name = {"anonymous": "secure", "db": "db-0.db"}.get(call, call)
    ends = f"{shop.near}/{CALLING}/client", f"{shop.far}/{SERVING}/{name}"
    return list_codes(shop.lab.meshkit("trace", *ends, "-o", "json", check=False).stdout)


def list_codes(output):
    found = json.loads(output)
    return {each["code"] for each in (found["cause"], *found["other_findings"]) if each}


def repair(shop, hint):
    commands = find_commands(hint)
    assert commands, hint
    for command in commands:
        done = paste(shop.lab, command)
        assert done.returncode == 0, f"{command}: {done.stderr}"


def cause_outage(shop, views, breakage, names):
    """Check an outage and its repair in an alert and in views. Return the seconds until all have reported it."""

    def wait_for_cause(view):
        return views.wait_for(
            view, lambda report: not report.is_healthy and (view == "check" or breakage.code in report.codes)
        )

    with shop.calling(breakage.call) as client:
        client.wait_until(works=True)
        with breakage.run(shop):
            client.wait_until(works=False)
            alerts = views.wait_for("alerts", lambda report: breakage.alert in report.codes)
            status, *_ = call_each(wait_for_cause, names)
            delay_s = time.monotonic() - client.failing_since
            assert not alerts.is_healthy
            assert f"exposure {SERVING}/" in alerts.texts[breakage.alert]
            if breakage.traced:
                assert breakage.traced in trace(shop, breakage.call)
            if breakage.is_repaired:
                repair(shop, status.texts[breakage.code])
                client.wait_until(works=True)
        client.wait_until(works=True)
        wait_for_recovery(views, names)
    return delay_s


@pytest.mark.runs_alone
@pytest.mark.parametrize("name", IN_ALL_VIEWS)
def test_all_views_report_outage_in_time(shop, views, name, record_testsuite_property):
    delay_s = cause_outage(shop, views, OUTAGES[name], ALL_VIEWS)
    record_testsuite_property(f"seconds until all views reported {name}", round(delay_s))
    assert delay_s < MAX_DELAY_S + WAITING_S


@pytest.mark.parametrize("name", [each for each in OUTAGES if each not in IN_ALL_VIEWS])
def test_status_and_alert_report_outage_and_recover(shop, views, name):
    cause_outage(shop, views, OUTAGES[name], ["status"])


@pytest.mark.parametrize("name", THREATS)
def test_views_report_threat_without_critical_alert(shop, views, name):
    breakage = THREATS[name]
    with shop.calling(breakage.call) as client:
        client.wait_until(works=True)
        known = len(client.outcomes)
        with breakage.run(shop):
            assert views.wait_for("alerts", lambda report: breakage.alert in ("", *report.codes)).is_healthy
            for view in ("page", "list"):
                views.wait_for(view, lambda report: breakage.code in report.codes)
            status = views.wait_for("status", lambda report: breakage.code in report.codes)
            if breakage.is_repaired:
                repair(shop, status.texts[breakage.code])
        wait_for_recovery(views)
    assert all(client.outcomes[known:])


@pytest.mark.parametrize("name", CALLER_FAULTS)
def test_trace_finds_fault_that_proxies_cannot_see(shop, name):
    breakage = CALLER_FAULTS[name]
    with shop.calling(breakage.call) as client, breakage.run(shop):
        client.wait_until(works=False)
        assert breakage.code in trace(shop, breakage.call)


@pytest.mark.parametrize("name", ["import_deleted", "dns_down", "target_port_closed"])
def test_exposure_without_traffic_alerts_with_trace_command(shop, views, name):
    breakage = OUTAGES[name]
    with breakage.run(shop):
        alerts = views.wait_for("alerts", lambda report: DOWN in report.codes)
        (command,) = find_commands(alerts.texts[DOWN])
        assert breakage.code in list_codes(paste(shop.lab, f"{command} -o json").stdout)
        if breakage.is_repaired:
            repair(shop, views.read_status().texts[breakage.code])


def test_new_member_alerts_until_hint_adds_it(shop, views):
    alert = "MeshExposureMemberMissing"
    with shop.calling("new member") as client:
        shop.scale(shop.far, SERVING, "statefulset/db", 2)
        alerts = views.wait_for("alerts", lambda report: alert in report.codes)
        views.wait_for("status", lambda report: "members_outdated" in report.codes)
        client.wait_until(works=False)
        repair(shop, alerts.texts[alert])
        client.wait_until(works=True)
    wait_for_recovery(views)


def test_hint_moves_callers_to_changed_port(shop, views):
    shop.patch(shop.far, SERVING, "service/web", {"spec": {"ports": [SERVICES["web"] | {"port": 81}]}})
    (command,) = find_commands(views.wait_for("status", lambda report: report.codes).texts["port_changed"])
    assert paste(shop.lab, f"{command} --yes").returncode == 0
    assert shop.run("curl -s web:81") == "hello"
    assert shop.list_exposures()["web"]["ports"] == {"81": "http"}
    wait_for_recovery(views)


def test_trace_notes_other_namespace_and_other_datacenter(shop):
    other = shop.lab.meshkit("trace", f"{shop.near}/default", f"{shop.far}/{SERVING}/both", "-o", "json", check=False)
    assert "caller_not_exposed" in list_codes(other.stdout)
    assert "traffic_elsewhere" in trace(shop, "both")
