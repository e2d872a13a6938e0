"""Walk the command tree, and test that all commands follow the same rules. Each exception has a reason."""

import json
import re
from collections import defaultdict
from pathlib import Path

import pytest
import typer

from compatibility.python_methods import METHODS
from fakes import dns, read_only
from fakes.junctions import FakeJunctions
from fakes.proxies import FakeProxies
from fakes.releases import FakeReleases
from meshkit import Fleet, Mesh
from meshkit.cli.app import app
from meshkit.mesh.federation import runner

EXPOSE = "expose eks/shop/backend aks/shop/backend --to aks/web"
DEPLOY = "deploy backend --name api -n shop --context aks --set image.tag=1 --yes"

CHANGING = {
    "federate": ("aks eks --gateways 3",),
    "deploy apply": ("backend --name api -n shop --context aks",),
    "deploy rollback": ("api", DEPLOY),
    "deploy delete": ("api", DEPLOY),
    "expose create": ("eks/shop/backend --to aks/web",),
    "expose proxies": ("aks/web --set replicas=3", EXPOSE),
    "expose delete": ("backend", EXPOSE),
    "site add": ("warehouse --via eks",),
    "site remove": ("warehouse", "site add warehouse --via eks"),
    "drain": ("eks", EXPOSE),
    "undrain": ("eks", EXPOSE, "drain eks"),
    "shift": ("backend eks=100", EXPOSE),
    "allow": ("web api",),
    "deny": ("mesh-probe-aks mesh-probe-eks",),
    "intentions delete": ("web api", "allow web api"),
    "failover set": ("api --to eks",),
    "failover delete": ("api", "failover api --to eks"),
    "dns enable": ("",),
    "dns disable": ("", "dns enable"),
    "probe schedule": ("-f probes.yaml",),
    "probe schedule delete": ("", "probe schedule -f probes.yaml --yes"),
    "probe bandwidth": ("aks eks",),
    "demo": ("--app-only",),
    "check": ("--connectivity",),
    "upgrade": ("--consul-version 2.1.2",),
    "rotate": ("gossip-key",),
    "restore": ("file", "backup file"),
    "recover": ("eks --context eks --backup file", "backup file"),
    "promote": ("eks", EXPOSE),
    "leave": ("eks", EXPOSE),
    "destroy": ("", EXPOSE),
}
"""The commands that change a cluster, with their arguments and the commands that give them something to change."""

TESTED_ELSEWHERE = {
    "up": "test_up.py has the fake clouds",
    "down": "test_up.py has the fake clouds",
}
"""Further commands that change a cluster, and where their dry runs are tested."""

READING = (
    *("discover", "init", "render", "status", "certificates", "explain", "support-bundle", "version"),
    *("deploy status", "deploy history", "expose list", "traffic", "intentions", "intentions list", "failover list"),
    *("dns status", "probe results", "probe schedule list", "probe schedule test", "lab status", "lab tools"),
    *("backup create", "backup inspect", "ca export", "ca import", "probe import", "site list", "site run"),
)
"""The commands that change no cluster."""

EXCEPTIONS = {
    **dict.fromkeys(
        ("trace", "capture", "expose verify", "probe run", "probe matrix", "probe watch"),
        "measures with temporary pods, containers or intentions, and changes no settings",
    ),
    **dict.fromkeys(
        (f"lab {name}" for name in ("up", "down", "link", "cut", "heal", "load", "start", "stop")),
        "changes only disposable clusters on this machine",
    ),
    "consul": "passes its arguments to Consul's own program",
    "ui": "runs a server, whose page asks before each change",
}
"""The commands that can change a cluster without having a dry run, and why."""

AMBIGUOUS = {
    "--rate": "the lab uses the names of tc-netem, whose rate is a bandwidth",
    "--via": "always selects how traffic travels, but traces, probes and sites have different ways",
    "--chart": "upgrade takes only a path, because a federation can't change its kind of chart",
    "--to": "always names the receiving clusters, but failover needs them as one ordered list",
}
"""The options that take different kinds of values in different commands, and why."""

SAME_VALUES = {"DURATION": "TIME", "NUMBER": "N", "COUNT": "N", "DATACENTER": "NAME", "CLUSTER": "NAME", "POD": "NAME"}
SYNONYMS = {
    "--for": ("--duration",),
    "--skip": ("--lost", "--exclude"),
    "--dry-run": ("--plan", "--preview"),
    "--output": ("--json",),
    "--yes": ("--auto-approve", "--no-confirm"),
}


def walk(command, path=()):
    is_group = hasattr(command, "list_commands")
    if not is_group or command.invoke_without_command:
        yield " ".join(path), command
    for name in command.list_commands(None) if is_group else ():
        yield from walk(command.get_command(None, name), (*path, name))


@pytest.fixture(scope="module")
def tree():
    return dict(walk(typer.main.get_command(app)))


def list_options(command):
    """Return the options that the help shows, by each of their names."""
    shown = [each for each in command.params if each.param_type_name == "option"]
    return {name: each for each in shown if not each.hidden for name in each.opts}


def run(meshkit, line):
    result = meshkit(*line.split())
    assert result.code == 0, result.err
    return result.out


def test_each_command_is_classified_once(tree):
    assert sorted(tree) == sorted([*CHANGING, *TESTED_ELSEWHERE, *READING, *EXCEPTIONS])


def test_exactly_the_changing_commands_have_dry_run_and_json(tree, meshkit):
    found = {name for name, command in tree.items() if "--dry-run" in list_options(command)}
    assert found == {*CHANGING, *TESTED_ELSEWHERE}
    for name in found:
        assert re.search(r"-o, --output \S*json", run(meshkit, f"{name} --help")), name


def test_methods_of_changing_commands_have_dry_run():
    changing = {*CHANGING, *TESTED_ELSEWHERE, "expose proxies --set", "check --connectivity"}
    changing -= {"expose proxies", "check"}  # these only read without their options
    methods = [name for command in changing for name in METHODS.get(command, ())]
    assert "Mesh.destroy" in methods
    for name in methods:
        kind, method = name.split(".")
        assert "dry_run" in getattr({"Fleet": Fleet, "Mesh": Mesh}[kind], method).__annotations__, name


def test_option_takes_same_kind_of_value_everywhere(tree):
    kinds = defaultdict(set)
    for command in tree.values():
        for name, option in list_options(command).items():
            kinds[name].add("switch" if option.is_flag else SAME_VALUES.get(option.metavar, option.metavar))
    assert {name for name in kinds if len(kinds[name]) > 1} == set(AMBIGUOUS)
    assert [(other, name) for name, others in SYNONYMS.items() for other in others if other in kinds] == []


def test_short_option_has_one_meaning(tree):
    pairs = {(name, each.opts[0]) for command in tree.values() for name, each in list_options(command).items()}
    short = [name for name, _ in pairs if not name.startswith("--")]
    assert sorted(short) == sorted(set(short))


def test_commands_that_find_a_federation_accept_its_namespace(tree):
    finding = {name for name in tree if "--federation" in list_options(tree[name])}
    # deploy finds its federation only by name, and its --context selects the clusters of a release.
    assert {name for name in finding if "--consul-namespace" not in list_options(tree[name])} == {"deploy apply"}


@pytest.mark.parametrize("name", CHANGING)
def test_dry_run_neither_writes_nor_locks_nor_asks(world, meshkit, monkeypatch, tmp_path, name):
    monkeypatch.setattr("meshkit.api.demo.page_server.start", lambda *_: None)
    monkeypatch.chdir(tmp_path)
    if name.startswith("deploy"):
        FakeReleases(world, meshkit, monkeypatch, tmp_path)
    else:
        runner.run(world.context())
        FakeJunctions(world, FakeProxies(world), monkeypatch)
    for cluster in world.clusters.values():
        cluster.loopback.common["/certs"] = '{"certificates": []}'
    if name.startswith("dns"):
        dns.install(world)
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    Path("probes.yaml").write_text("probes: [{name: db, tcp: {host: db.example, port: 80}, every: 10m}]")
    arguments, *preparations = CHANGING[name]
    for line in preparations:
        run(meshkit, line)

    with read_only.enforce():
        text = run(meshkit, f"{name} {arguments} --dry-run")
        plan = json.loads(run(meshkit, f"{name} {arguments} --dry-run -o json"))

    assert "nothing to change" not in text
    assert plan
    if "changed" in plan:
        yes = "--yes" if "--yes" in run(meshkit, f"{name} --help") else ""
        done = json.loads(run(meshkit, f"{name} {arguments} {yes} -o json"))
        assert (plan["dry_run"], plan["changed"], done["dry_run"], done["changed"]) == (True, True, False, True)
        assert plan.keys() == done.keys()
