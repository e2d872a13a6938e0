"""Test that all views of a federation in fake clusters have the same verdict and the same problems."""

import json
from dataclasses import replace

import pytest

from cli import test_trace_exposures
from cli.test_support_bundle import read_archive
from cli.test_trace_exposures import CALLER, EXPOSE, POD, SERVER
from fakes.kubeconfig import write_kubeconfig
from fakes.outages import create_loss, create_outages_page
from meshkit import Fleet
from meshkit.base.model.problems import Problem
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.health import health_evaluator
from meshkit.diagnosis.trace.exposed.collect.exposure_survey import examine_exposures
from meshkit.mesh.checks.health_check import Check
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE
from meshkit.probes.outages.outage_records import Episode
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.probes.sample import Series
from meshkit.services.expose.pod.proxy_names import COUNTERS, NO_PODS, PROXY, REFUSED
from meshkit.ui import live_overview
from meshkit.ui.watchers import Intervals, Watcher
from meshkit.ui.world import World

shop = test_trace_exposures.shop

KEY = "api.8080"
FLOW = {"service": "api", "port": 8080, "to": "eks", "protocol": "http", "state": "ready", "weight": 1, "rtt_s": 0.07}
FLOW |= {"times_ms": []} | dict.fromkeys(COUNTERS, 0)
SERVICE = Ref("Service", "backend", "shop")


def read_page(world):
    """Read each part of the page's data once, and return the overview's JSON."""
    context = world.context()
    data = World(context.federation, lambda: context.clock.now().timestamp())
    watcher = Watcher(data, context, Intervals())

    def read_once(_name, store, parts):
        for part in parts:
            store(*part)

    watcher._start_thread = read_once
    watcher.start()
    return live_overview.as_json(live_overview.create_overview(data))


def read_verdicts(shop, world, tmp_path):
    """Return the exit code and the codes of the problems, after checking that all views have the same."""
    status = shop.run("status -o json", None)
    bundle = read_archive(shop.run(f"support-bundle --write {tmp_path}/bundle.tar.gz", None))
    state = Fleet().mesh().status()
    documents = (json.loads(status.out), read_page(world), json.loads(bundle["status.json"]))
    codes = [each.code for each in state.problems]
    assert [[each["code"] for each in found["problems"]] for found in documents] == [codes] * len(documents)
    verdicts = {found["healthy"] for found in documents} | {state.healthy, Fleet().mesh().check().healthy}
    assert verdicts == {status.code == 0}
    assert shop.run("check", None).code == status.code
    return status.code, codes


def set_schedule(cluster, *rows, episodes=(), **keys):
    """Install a schedule whose agent reports these rows and episodes."""
    cluster.put({"kind": "ConfigMap", "metadata": {"name": SCHEDULE_RELEASE, "namespace": "consul"}})
    page = json.dumps(
        {"now": 1000.0, "columns": COLUMNS, "rows": rows, "windows": []} | create_outages_page(*episodes) | keys
    )
    cluster.answer = lambda *_: (200, page)


def create_row(failing, reason="refused"):
    return ["web.shop", "web.shop", "web", 999.0, 60, failing, failing, 940.0 * bool(failing), reason, 0.01]


def set_outcomes(shop, **counts):
    shop.status = {"outcomes": {KEY: {"requests": 100, "unanswered": 0} | counts}}


def fail_connections(shop, reason):
    shop.refusals["eks"] = shop.failures[POD] = reason


EXPOSURE_FAULTS = {
    "import_missing": lambda shop: shop.aks.remove(Ref("Service", "api", "web")),
    "import_unreachable": lambda shop: shop.status.update(name_failures={KEY: "can't resolve the name"}),
    "proxies_missing": lambda shop: shop.eks.remove(Ref("Service", PROXY, "shop")),
    "exposure_denied": lambda shop: shop.run(f"intentions delete {CALLER} {SERVER}"),
    "application_no_pods": lambda shop: shop.states.update(eks=NO_PODS),
    "application_refuses": lambda shop: fail_connections(shop, REFUSED),
    "application_unreachable": lambda shop: fail_connections(shop, "timed out"),
    "requests_failing": lambda shop: set_outcomes(shop, failed=20),
}


def test_healthy_verdict_says_what_was_examined(shop, world, tmp_path):
    set_schedule(shop.aks, create_row(failing=0))
    assert read_verdicts(shop, world, tmp_path)[0] == 0
    lines = shop.run("status").out.splitlines()
    assert lines[-2:] == ["examined 2 datacenters, 1 exposure and 1 scheduled probe", "federation mesh is healthy"]


@pytest.mark.parametrize("code", EXPOSURE_FAULTS)
def test_all_views_report_broken_exposure(shop, world, tmp_path, code):
    EXPOSURE_FAULTS[code](shop)
    exit_code, codes = read_verdicts(shop, world, tmp_path)
    assert (exit_code, codes[0]) == (1, code)
    (listed,) = json.loads(shop.run("expose list -o json").out)
    assert listed["problems"][0]["code"] == code
    assert listed["states"]["eks"] != "ready"
    shop.pages["/traffic"]["flows"] = [FLOW]
    assert [each["state"] for each in read_page(world)["flows"] if each["from"] == "aks"] == ["broken"]
    assert f"hint: {listed['problems'][0]['fix']}" in shop.run("expose list").out
    assert f"✘ shop/api: {listed['problems'][0]['text']}" in shop.run("status", 1).out


def test_all_views_report_full_volume(shop, world, tmp_path):
    shop.eks.pod_logs["consul-server-0", "consul"] = "[ERROR] write raft/raft.db: no space left on device"
    exit_code, codes = read_verdicts(shop, world, tmp_path)
    assert (exit_code, codes[0]) == (1, "server_volume_full")
    assert shop.run("check --deep", 1).out.count("the volume of consul-server-0 is full") == 1


def test_missing_gateway_explains_silent_proxies(shop):
    shop.eks.delete(Ref("Deployment", "consul-mesh-gateway", "consul"))
    shop.states["eks"] = "unreachable"
    causes = {each.code: each.caused_by for each in Fleet().mesh().status().problems}
    assert causes["proxies_no_response"] == "gateway_not_ready"


def test_few_failed_requests_are_a_warning(shop, world, tmp_path):
    set_outcomes(shop, failed=1, requests=50)  # in each of two proxies
    exit_code, codes = read_verdicts(shop, world, tmp_path)
    assert exit_code == 0
    assert "requests_failing" in codes


def test_unreadable_proxies_are_unknown(shop, world, tmp_path):
    shop.aks.proxies = lambda *_: (200, "{}")
    assert read_verdicts(shop, world, tmp_path)[0] == 3
    index = read_archive(shop.run(f"support-bundle --write {tmp_path}/unknown.tar.gz", None))["index.html"]
    assert "could not check aks: pod meshkit-proxy" in index
    assert "a part of the state is unknown" in shop.run("status", 3).out
    assert json.loads(shop.run("expose list -o json").out)[0]["states"] == {"eks": "unknown"}


def test_unreadable_schedule_does_not_hide_broken_exposure(shop, world, tmp_path):
    EXPOSURE_FAULTS["import_missing"](shop)
    set_schedule(shop.aks, rows=None)
    exit_code, codes = read_verdicts(shop, world, tmp_path)
    assert (exit_code, codes[:2]) == (1, ["import_missing", "scheduled_probes_failing"])
    assert shop.run("check --deep", None).code == 1


@pytest.mark.parametrize("command", ["status", "check", "check --deep"])
def test_unreachable_servers_decide_exit_code(shop, command):
    EXPOSURE_FAULTS["import_missing"](shop)
    shop.eks.remove(Ref("StatefulSet", "consul-server", "consul"))
    assert shop.run(command, None).code == 3


def test_exposures_in_datacenters_without_context_are_unknown(shop, world):
    assert shop.run("status").code == 0
    context = world.context()
    found = examine_exposures(context.limit_to(context.get_cluster("aks")))
    assert (found.issues, list(found.unavailable)) == ((), ["exposures in eks"])


def test_silent_envoy_is_named(shop):
    shop.aks.proxies = lambda *_: (503, "Envoy doesn't respond")
    assert "delete pod" in shop.run("status", 1).out


def test_hint_repairs_exposure_whose_port_has_changed(shop):
    shop.eks.patch(SERVICE, {"spec": {"ports": [{"port": 80, "appProtocol": "http"}]}})
    warning = "Service backend in eks/shop has port 80, but callers must use api:8080"
    assert warning in shop.run("check").out
    shop.aks.remove(Ref("Service", "api", "web"))
    shop.run(Fleet().mesh().status().problems[0].fix.partition(": meshkit ")[2])
    assert [each["port"] for each in shop.aks.find(Ref("Service", "api", "web"))["spec"]["ports"]] == [8080]

    (problem,) = (each for each in Fleet().mesh().status().problems if each.code == "port_changed")
    shop.run(f"{problem.fix.partition(': meshkit ')[2]} --yes")
    assert Fleet().mesh().exposures()[0].ports == {80: "http"}
    assert "has no TCP port 8080" in shop.run(f"{EXPOSE} --port 8080", 2).err


WEB_DOWN = Episode(Series("aks", "web.shop", "web.shop", "web"), "down", 940.0, 990.0, reason="refused")
UNMET = dict.fromkeys(("to", "service", "probe", "expectation", "detail"), "text") | {"since": 1}


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        ({"rows": [create_row(failing=1)]}, (0, [])),
        ({"rows": [create_row(failing=2)], "episodes": [WEB_DOWN]}, (1, ["scheduled_probes_failing"])),
        ({"rows": [create_row(failing=0)], "episodes": [replace(WEB_DOWN, ended=999.0)]}, (0, [])),
        ({"rows": [create_row(0)], "episodes": [create_loss("aks", "eks", 999.0)]}, (0, ["scheduled_probes_degraded"])),
        ({"unmet": [UNMET]}, (1, ["scheduled_expectation_unmet"])),
        ({"rows": [create_row(failing=2, reason="unchecked")]}, (0, ["scheduled_probes_degraded"])),
        ({"rows": None}, (3, ["scheduled_probes_failing"])),
    ],
)
def test_all_views_report_scheduled_probes(shop, world, tmp_path, page, expected):
    set_schedule(shop.aks, **page)
    exit_code, codes = read_verdicts(shop, world, tmp_path)
    assert (exit_code, [each for each in codes if each.startswith("scheduled")]) == expected


def test_cron_job_without_results_is_a_warning(shop):
    set_schedule(shop.aks, waiting=["hourly"])
    output = shop.run("status").out
    assert "! aks: probe hourly has no results yet" in output
    assert "create job mesh-probe-hourly-now --from=cronjob/mesh-probe-hourly" in output
    assert "1 scheduled probe" in output


def test_reasons_of_probes_are_explained(meshkit):
    assert meshkit("explain", "name_not_found").out.startswith("name_not_found: a probe failed: ")


def test_new_check_appears_in_all_views(shop, world, tmp_path, monkeypatch):
    new = Check("new", "clusters", "a fact holds", "repair it", lambda _: [Problem("the fact is wrong", "aks")])
    monkeypatch.setattr(health_evaluator, "CHECKS", (*health_evaluator.CHECKS, new))
    exit_code, codes = read_verdicts(shop, world, tmp_path)
    assert (exit_code, codes[0]) == (1, "new")


def test_check_without_mesh_reports_failing_probe(shop, world, tmp_path):
    write_kubeconfig(world, tmp_path)
    command = "check --context aks --no-mesh -n consul"
    assert "passed" in shop.run(command).out
    set_schedule(shop.aks, create_row(failing=12), episodes=[WEB_DOWN])
    assert "aks → web.shop: network: the target or a firewall refused" in shop.run(command, 1).out


def test_status_without_mesh_reports_failing_probe(shop, world, tmp_path):
    write_kubeconfig(world, tmp_path)
    command = "status --context aks --no-mesh -n consul"
    assert "namespace consull does not exist" in shop.run(f"{command}l", 2).err
    assert "examined 1 cluster and no scheduled probes\nthe clusters are healthy" in shop.run(command).out
    set_schedule(shop.aks, create_row(failing=12), episodes=[WEB_DOWN])
    lines = shop.run(command, 1).out.splitlines()
    assert lines[-4:] == [
        "✘ aks → web.shop: network: the target or a firewall refused the connection or packet",
        "    hint: show the recent results: meshkit probe results --context aks -n consul --no-mesh",
        "examined 1 cluster and 1 scheduled probe",
        "the clusters are not healthy",
    ]
    assert not Fleet().status(contexts=["aks"], namespace="consul").healthy
    assert "remove --federation" in shop.run("status --federation mesh --no-mesh", 2).err
