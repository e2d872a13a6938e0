"""Refuse each API request of each reading command in turn, and compare the result with an administrator's."""

import json
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cli import test_deploy, test_trace_exposures
from cli.conftest import Result, build_parser_once
from cli.test_support_bundle import read_archive
from cli.test_verdict import FLOW, WEB_DOWN, create_row, read_page
from compatibility.surface import find_commands
from fakes import dns
from fakes.exports import FakeExports
from fakes.kubeconfig import write_kubeconfig
from fakes.outages import create_outages_page
from fakes.rights import Rights
from fakes.shop import create_shop
from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.cli import app, terminal
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.services.expose.pod.proxy_names import NO_PODS
from probes.control.test_scheduled_results import packed, store, window

fleet = test_deploy.fleet
shop = test_trace_exposures.shop

MISLEADING = re.compile(r"VPN|_unreachable|no Service is exposed|not exposed|no kubeconfig context|internal error")
UNKNOWN = ("not readable", "partly readable", "unknown")
TRACE = "trace aks/web eks/shop/api"


def list_status(found):
    errors = [each["code"] for each in found["problems"] if each["severity"] == "error"]
    return [*errors, *(["healthy"] if found["healthy"] else [])]


def list_exposures(found):
    states = [(each["name"], *pair) for each in found for pair in each["states"].items() if pair[1] not in UNKNOWN]
    return [*states, *(fact for each in found for fact in list_status(each | {"healthy": False}))]


def list_trace(found):
    return [found["verdict"], found["cause"] and found["cause"]["code"]]


FACTS = {
    "status": lambda found: [*list_status(found), found["examined"], found["deadline"]],
    "check": lambda found: [each["code"] for each in found if each["verdict"] == "fail"],
    "check --deep": lambda found: [each["code"] for each in found["issues"] if each["severity"] == "error"],
    "expose list": list_exposures,
    "expose proxies": list,
    "site list": list,
    "traffic": lambda found: found["flows"],
    "traffic --requests": lambda found: [each["outcome"] for each in found["requests"]],
    TRACE: list_trace,
    "trace eks/frontend aks/backend": list_trace,
    "probe results": lambda found: found["series"],
    "probe schedule list": lambda found: [found],
    "intentions": list,
    "intentions list": list,
    "failover list": list,
    "certificates": list,
    "dns status": list,
    "discover": lambda found: [(each["context"], each["federation"]) for each in found if not each["error"]],
    "deploy status": lambda found: [each for each in found if each["state"] != "unreachable"],
    "deploy history": list,
    "init": lambda text: [text],
    "support-bundle": list_status,
    "ui": list_status,
}
"""For each command, a function that returns the statements in its JSON."""

NO_VERDICT = ("expose list", "discover", "support-bundle", "ui")
"""The commands whose exit code doesn't depend on what they find."""

NOT_READING = re.compile(
    r"up|down|federate|render|drain|undrain|shift|allow|deny|capture|consul|upgrade|rotate|restore|recover|leave"
    r"|promote|destroy|demo|explain|version|(backup|ca|lab)( .*)?|deploy|expose|failover|dns|probe( schedule)?"
    r"|site( add| remove)?"
    r"|.* (apply|rollback|delete|create|verify|set|enable|disable|run|matrix|bandwidth|watch|test|import)"
)
"""The groups, and the commands that change something, start programs in pods, export keys or need no cluster."""


class User(Rights):
    """A user on a machine without a state directory."""

    def __init__(self, world, meshkit, monkeypatch, folder):
        super().__init__(world, monkeypatch)
        write_kubeconfig(world, folder)
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(folder / "empty"))
        self._meshkit = meshkit
        self._bundle = folder / "bundle.tar.gz"

    def run(self, line):
        return self._meshkit(*line.split())

    def ask(self, line):
        """Run a command, and return its result with JSON as the output."""
        if line == "ui":
            return self._read_page()
        if line == "support-bundle":
            self._bundle.unlink(missing_ok=True)
            result = self.run(f"{line} --write {self._bundle}")
            return Result(result.code, result.out and read_archive(result)["status.json"], result.err)
        if line == "init":
            result = self.run(line)
            return Result(result.code, result.out and json.dumps(result.out), result.err)
        return self.run(f"{line} -o json")

    def _read_page(self):
        try:
            with terminal.attend() as caller, FederationChoice().read(caller, partial=True) as context:
                return Result(0, json.dumps(read_page(SimpleNamespace(context=lambda: context))), "")
        except MeshkitError as error:
            return Result(1, "", f"error: {error}\n{error.detail}\nhint: {error.hint}")


@pytest.fixture
def log_in(world, meshkit, monkeypatch, tmp_path):
    return lambda: User(world, meshkit, monkeypatch, tmp_path)


def find_fault(line, full, limited):
    """Return what is wrong with a result. It may be true, one error, or a true part that names the permission."""
    said = limited.out + limited.err
    if words := set(MISLEADING.findall(said)) - set(MISLEADING.findall(full.out + full.err)):
        return f"misleading: {words}"
    if not limited.out:
        is_one_message = said.count("error: ") == said.count("hint: ") == 1 and len(said.splitlines()) <= 8
        return "" if limited.code and is_one_message and denials.is_denial(said) else f"not one message: {said}"
    true = FACTS[line](json.loads(full.out))
    stated = FACTS[line](json.loads(limited.out))
    if (limited.code, stated) == (full.code, true):
        return ""
    if false := [each for each in stated if each not in true]:
        return f"false: {false}"
    if not denials.is_denial(said):
        return "incomplete, but names no permission"
    return "" if limited.code or line in NO_VERDICT else "incomplete, but the exit code is 0"


def refuse_each(user, line, *, has_secrets=True):
    """Refuse each request in one cluster, and then in all clusters."""

    def ask(refused):
        user.is_refused = lambda each: each in refused or (each.resource == "secrets" and not has_secrets)
        return user.ask(line)

    user.is_refused = lambda _: False
    full = user.ask(line)
    assert full.out, full.err
    user.requests.clear()
    assert find_fault(line, full, ask(())) == ""
    requests = sorted(each for each in user.requests if has_secrets or each.resource != "secrets")
    assert requests
    everywhere = {tuple(each for each in requests if each[1:] == request[1:]) for request in requests}
    groups = sorted({(each,) for each in requests} | everywhere)
    faults = [
        f"{' '.join(group[0])} (of {len(group)}): {fault}"
        for group in groups
        if (fault := find_fault(line, full, ask(group)))
    ]
    assert not faults, "\n".join([line, *faults])


def add_activity(shop, *, is_broken):
    """Add traffic and results of scheduled probes. In a broken mesh, these fail, and the application has no pods."""
    shop.run("probe schedule --yes")
    shop.pages["/traffic"]["flows"] = [FLOW]
    world = shop._world
    for name, cluster in world.clusters.items():
        is_failing = is_broken and name == "eks"
        stored = window(name, reason="refused" if is_failing else "ok")
        page = {"now": 1000.0, "columns": COLUMNS, "rows": [create_row(6 * is_failing)], "windows": [stored]}
        page |= create_outages_page(*[replace(WEB_DOWN, series=replace(WEB_DOWN.series, source=name))] * is_failing)
        cluster.answer = lambda *_, page=page: (200, json.dumps(page))
        store(world, name, "mesh-probe-results-0", packed(stored))
    if is_broken:
        failed = {"key": "api.8080", "side": "calling", "at": 1000, "duration_s": 1, "age_s": 9, "outcome": "failed"}
        shop.pages["/requests"]["requests"] = [failed]
        shop.states["eks"] = NO_PODS
        shop.answer("source no_healthy_upstream")


def test_each_command_is_tested_or_does_not_only_read():
    paths = {
        path.removeprefix("command meshkit").strip()
        for path, _ in find_commands(build_parser_once(app.app), "meshkit", None)
    }
    assert {path for path in paths if path and path not in FACTS and not NOT_READING.fullmatch(path)} == {"trace"}


QUICK = ["status", "expose list", "traffic", "traffic --requests", TRACE, "probe results"]
SLOW = ["check", "check --deep", "ui", "support-bundle"]
SETTINGS = [
    "expose proxies",
    "intentions",
    "intentions list",
    "failover list",
    "certificates",
    "discover",
    "init",
    "probe schedule list",
]


@pytest.mark.parametrize("has_secrets", [False, pytest.param(True, marks=pytest.mark.long)], ids=["on-call", "admin"])
@pytest.mark.parametrize("is_broken", [False, True], ids=["healthy", "broken"])
@pytest.mark.parametrize("line", [*QUICK, *(pytest.param(each, marks=pytest.mark.long) for each in SLOW)])
def test_diagnosis_is_true_or_names_permission(shop, log_in, line, is_broken, has_secrets):
    add_activity(shop, is_broken=is_broken)
    refuse_each(log_in(), line, has_secrets=has_secrets)


def test_settings_are_true_or_name_permission(shop, log_in):
    shop.run("probe schedule --yes")
    user = log_in()
    for line in SETTINGS:
        refuse_each(user, line)


def test_dns_status_is_true_or_names_permission(world, meshkit, log_in):
    runner.run(world.context())
    dns.install(world)
    assert meshkit("dns", "enable").code == 0
    refuse_each(log_in(), "dns status")


@pytest.mark.parametrize("line", ["deploy status", "deploy history"])
def test_releases_are_true_or_name_permission(fleet, world, log_in, line):
    fleet.deploy("1")
    world.clusters["eks"].remove(Ref("Deployment", "backend", "shop"))
    refuse_each(log_in(), line)


@pytest.mark.long
@pytest.mark.parametrize("line", ["status", "expose list", "traffic"])
def test_exports_are_true_or_name_permission(world, meshkit, log_in, line):
    runner.run(world.context())
    exports = FakeExports(world)
    assert meshkit("federate", "--service-exports").code == 0
    exports.export("eks")
    refuse_each(log_in(), line, has_secrets=False)


@pytest.mark.long
def test_trace_between_sidecars_is_true_or_names_permission(world, monkeypatch, log_in):
    monkeypatch.setattr("fakes.shop.FakeFederation", lambda: world)
    create_shop()
    refuse_each(log_in(), "trace eks/frontend aks/backend", has_secrets=False)
