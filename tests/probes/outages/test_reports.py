"""Test that all formats show the same outages, and how the command reads them."""

import json
import time

import pytest

from meshkit.base.errors import UsageError
from meshkit.cli.probe.probe_output import render
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import federation_lock
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.probes.control import schedule_release, scheduled_results
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.probes.specs import probes_file
from probes.outages.simulation import START, Fault, Simulation, layers, target

TEXT = "network: connections to the gateways on TCP 443 timed out"


def create_report(fault):
    run = Simulation(layers("aks", "eks"), fault).run(120)
    windows = tuple(Summary(each.series, START, 120, {"ok": 9, "timeout_connect": 3}) for each in run.probes)
    return ProbeReport("mesh", START, START + 120, windows, outages=tuple(run.outages))


def test_past_outage_comes_first_and_replaces_lines_of_series():
    report = create_report(Fault(40, 70))
    lines = render(report, "table").splitlines()
    assert (lines[0].startswith("✘ 14:00:4"), lines[0].endswith(f"aks ↔ eks  {TEXT}")) == (True, True)
    assert [line for line in lines if "timeout_connect" in line] == []
    assert [each["text"] for each in json.loads(render(report, "json"))["outages"]] == [TEXT]
    page = render(report, "html")
    assert (TEXT in page, 'class="outage"' in page, "badge warn" in page, report.succeeded) == (True,) * 4


def test_ongoing_outage_is_no_success():
    report = create_report(Fault(90))
    assert not report.succeeded
    assert "badge bad" in render(report, "html")
    assert "<failure" in render(report, "junit")
    assert json.loads(render(report, "json"))["outages"][0]["ended"] is None


def test_outages_of_agent_without_records_come_from_its_windows(mesh):
    window = Summary(target("web").series, time.time() - 60, 60, {"refused": 6})
    page = json.dumps({"windows": [window.as_json()]})
    mesh.clusters["aks"].answer = lambda _pod, _port, path: (200, "{}") if "outages" in path else (200, page)
    (outage,) = scheduled_results.collect_results(mesh.context(), "mesh", 3600).outages
    assert (outage.reason, outage.ended) == ("refused", None)


def test_roles_follow_the_schedule(mesh):
    kube = mesh.clusters["aks"]
    kube.put({"kind": "Namespace", "metadata": {"name": "shop"}})
    role = Ref("RoleBinding", "mesh-probe-nearby-consul", "shop")
    hosts = ("web.shop.svc", "example.com")
    entries = [ProbeSpec(host[:3], "tcp", target={"host": host, "port": 80}) for host in hosts]
    context = mesh.context()

    mesh_schedules.deploy_schedule(context, ScheduleSpec(entries))
    found = schedule_release.read_schedules(context)["aks"].outages.nearby
    assert (found["shop"], "com" in found, bool(kube.get(role))) == ("targets", False, True)

    mesh_schedules.deploy_schedule(context, ScheduleSpec(entries, nearby=[]))
    assert kube.get(role) is None


def test_command_is_recorded_only_if_it_writes(mesh):
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec([ProbeSpec("links")]))
    with federation_lock.held(mesh.context(), "upgrade") as locked:
        assert "upgrade" not in str(mesh.clusters["eks"].list("Event", "consul"))
        locked.acquire_lease()
        locked.acquire_lease()
    assert str(mesh.clusters["eks"].list("Event", "consul")).count("ran meshkit upgrade") == 1


@pytest.mark.parametrize(
    "webhook",
    [
        "URL",
        "{url: URL, format: slack}",
        "{url: {secret: URL, key: URL}, format: URL}",
        "[URL]",
        "{URL}",
        "{url: {URL}}",
    ],
)
def test_url_in_file_is_refused_without_showing_it(webhook, tmp_path):
    file = tmp_path / "probes.yaml"
    file.write_text(
        f"probes: [{{name: a, layers: all}}]\nwebhook: {webhook}".replace("URL", "'https://h.example/canary'")
    )
    with pytest.raises(UsageError) as caught:
        probes_file.load(file, ["aks", "eks"])
    assert "canary" not in f"{caught.value.message} {caught.value.detail} {caught.value.hint}"
