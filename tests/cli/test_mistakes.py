"""Test the advice after a new user's first mistakes, and that the commands in the hints parse."""

import json
import shlex
import shutil

import pytest
import typer
import yaml

from fakes import saved_federations
from fakes.federation import OFFICIAL
from meshkit import Fleet
from meshkit.base.errors import UnreachableError
from meshkit.cli.app import app
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.mesh_yaml import mesh_file

URL = "https://shop.example/health"
CORRECTIONS = {
    "help": "--help",
    "help status": "status --help",
    "help probe run": "probe run --help",
    "help unknown": "--help",
    "lab help": "lab --help",
    "probe help run": "probe run --help",
    "join": "federate aks eks",
    "join aks eks --chart official": "federate aks eks --chart official",
    "join paris tokyo": "federate paris tokyo",
    "install --wait": "federate aks eks",
    "federate aks,eks gke,oke": "federate aks eks gke oke",
    "uninstall": "destroy",
    "uninstall eks --yes": "destroy",
    "list": "status",
    f"probe {URL} --count 3": f"probe run local {URL} --count 3",
    "probe db.example:5432": "probe run local db.example:5432",
    f"probe local {URL}": f"probe run local {URL}",
    "probe aks eks": "probe run aks eks",
    "probe aks/web eks/api": "probe run aks/web eks/api",
    "--context aks status": "status --context aks",
    "--context=aks -o json status": "status --context=aks -o json",
    "--no-color -n consul --context demo status": "--no-color status -n consul --context demo",
    "--federation shop probe run aks": "probe run --federation shop aks",
    "--dry-run -y federate aks eks": "federate --dry-run -y aks eks",
    "--context aks expose eks/shop/db": "expose --context aks eks/shop/db",
    "--context aks expose list": "expose list --context aks",
    "probe --context aks matrix": "probe matrix --context aks",
    "intentions --context aks delete web api": "intentions delete --context aks web api",
    "federate mesh.yaml --dry-run": "federate -f mesh.yaml --dry-run",
    "render 'my mesh.yml'": "render -f 'my mesh.yml'",
    "up mesh.yaml": "up -f mesh.yaml",
    "down --timeout 5m mesh.yaml": "down --timeout 5m -f mesh.yaml",
    "probe schedule probes.yaml": "probe schedule -f probes.yaml",
    "init aks eks mesh.yaml": "init aks eks",
    "federate aks,eks --servers 3": "federate aks eks --servers 3",
    "federate aks, eks": "federate aks eks",
    "federate --adopt aks,eks": "federate --adopt aks eks",
    "init aks,eks": "init aks eks",
    "status --context aks,eks": "status --context aks --context eks",
    "intentions --context=aks,eks": "intentions --context=aks --context=eks",
    "federate aks,eks --kubeconfig other": "federate aks eks --kubeconfig other",
    "--kubeconfig other federate mesh.yaml": "--kubeconfig other federate -f mesh.yaml",
}
SEARCHES = [
    "status",
    "status --federation shop",
    "status --context aks --context eks",
    "check",
    "init",
    "federate",
    "federate --federation shop",
    "render",
    "destroy --yes",
    "rotate tokens",
    "expose list",
    "probe run",
    "trace aks/web eks/api",
]


@pytest.fixture
def kubeconfig(tmp_path, monkeypatch):
    """Return a function that writes a kubeconfig with contexts. Commands run in its directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))

    def write(*names):
        contexts = [{"name": name, "context": {}} for name in names]
        (tmp_path / "kubeconfig").write_text(json.dumps({"contexts": contexts}))

    write("aks", "eks")
    return write


def read_hint(result):
    (hint,) = (line for line in result.err.splitlines() if line.startswith("meshkit: hint: "))
    return hint


def parse(words):
    """Parse a command line without running it."""
    command = typer.main.get_command(app)
    context = command.make_context("meshkit", words)
    while hasattr(command, "resolve_command") and (left := [*context._protected_args, *context.args]):
        name, command, rest = command.resolve_command(context, left)
        context = command.make_context(name, rest, parent=context)


@pytest.mark.usefixtures("kubeconfig")
@pytest.mark.parametrize(("wrong", "right"), CORRECTIONS.items())
def test_hint_ends_with_corrected_command(meshkit, wrong, right):
    result = meshkit(*shlex.split(wrong))

    assert (result.code, result.out) == (2, "")
    assert read_hint(result).endswith(f": meshkit {right}")
    if right.endswith("--help"):
        assert meshkit(*right.split()).code == 0
    else:
        parse(shlex.split(right))


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("--wrong status", "no such option: --wrong"),
        ("--context aks version", "no such option: --context"),
        ("--context", "no such option: --context"),
        ("statsu", "Did you mean 'status'"),
        ("probe rnu", "Did you mean 'run'"),
        ("probe list", "no such command 'list'"),
        ("up -f mesh.yaml other.yaml", "unexpected extra argument"),
    ],
)
def test_other_mistakes_keep_the_error_of_the_parser(meshkit, line, error):
    assert error in meshkit(*line.split()).err


@pytest.mark.parametrize("line", ["-q --help status", "-q --version status", "up mesh.yaml -h", "up mesh.yaml --help"])
def test_help_and_version_are_no_mistakes(meshkit, line):
    result = meshkit(*line.split())
    assert (result.code, result.err) == (0, "")


@pytest.mark.parametrize(
    "line",
    [
        "deploy ./chart --set key=hidden",
        "deploy --set-string=key=hidden",
        "deploy ./chart --sett key=hidden",
        "deploy ./chart -phidden",
        "consul kv put key hidden",
    ],
)
def test_hint_repeats_no_secret(meshkit, line):
    result = meshkit("--context", "aks", *line.split())
    assert read_hint(result).endswith(" ...")
    assert "hidden" not in result.err


@pytest.mark.parametrize(
    "line",
    [
        f"probe run local {URL} --target auth.bearer hidden",
        f"probe run local {URL} --target=auth.headers.Authorization=Bearer hidden",
    ],
)
def test_value_without_quotes_is_not_repeated(meshkit, line):
    result = meshkit(*line.split())
    assert "in quotes" in read_hint(result)
    assert "hidden" not in result.err


def test_contexts_can_look_like_lists_and_files(meshkit, kubeconfig):
    kubeconfig("prod,eu", "prod.yaml")
    result = meshkit("init", "one=prod,eu", "prod.yaml")
    assert [each["context"] for each in yaml.safe_load(result.out)["datacenters"].values()] == ["prod,eu", "prod.yaml"]


@pytest.mark.parametrize("line", ["federate aks eks", "discover", "probe run --tag env=prod", "trace deploy/a svc/b"])
def test_missing_kubeconfig_offers_demo_and_up(meshkit, line):
    hint = read_hint(meshkit(*line.split()))
    assert "set KUBECONFIG" in hint
    assert "meshkit up" in hint
    assert hint.endswith(": meshkit demo")


@pytest.mark.usefixtures("kubeconfig")
@pytest.mark.parametrize("line", SEARCHES)
def test_search_names_unreachable_clusters(meshkit, world, line):
    for cluster in world.clusters.values():
        cluster.faults.unreachable = True

    result = meshkit(*line.split())

    assert (result.code, result.out) == (3, "")
    assert "in clusters that are unreachable: aks, eks\n" in result.err
    assert read_hint(result).endswith(": kubectl --context aks get nodes")


@pytest.mark.usefixtures("kubeconfig")
def test_search_names_only_the_unreachable_cluster(world):
    world.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError, match=r"unreachable: eks\n"):
        Fleet().mesh().status()


@pytest.mark.usefixtures("kubeconfig")
def test_search_names_clusters_that_deny_access(meshkit, world):
    world.clusters["eks"].faults.allows = lambda *_: False

    result = meshkit("status")

    assert result.code == 2
    assert "\n  eks: " in result.err
    assert "ask a cluster administrator for this permission" in read_hint(result)


def test_unreachable_cluster_hides_no_federation_and_blocks_no_new_one(meshkit, world, kubeconfig):
    kubeconfig("aks", "eks", "old")
    world.add_cluster("old").faults.unreachable = True

    assert meshkit("federate", "aks", "eks").code == 0
    shutil.rmtree(world.state.path)
    assert meshkit("status").code == 0


@pytest.mark.usefixtures("kubeconfig")
def test_federate_needs_clusters_if_none_has_a_federation(meshkit, world):
    result = meshkit("federate")

    assert result.code == 2
    assert "a federation needs at least two clusters" in result.err
    assert not world.state.path.exists()


@pytest.mark.usefixtures("kubeconfig", "world")
def test_init_without_federation_prints_template(meshkit):
    result = meshkit("init")

    assert (result.code, result.out) == (0, meshkit("init", "aks", "eks").out)
    assert "this is a template" in result.err
    assert meshkit("init", "--federation", "shop").code == 2


@pytest.mark.usefixtures("kubeconfig")
def test_init_prints_federation_of_another_machine(meshkit, world):
    saved_federations.federate(world)
    shutil.rmtree(world.state.path)
    assert yaml.safe_load(meshkit("init").out)["chart"] == "light"


@pytest.mark.usefixtures("kubeconfig")
def test_official_is_a_name_of_the_official_chart(tmp_path):
    (tmp_path / "official").mkdir()  # a directory without a chart doesn't count
    (tmp_path / "mesh.yaml").write_text("chart: official\ndatacenters: {aks: {context: aks}, eks: {context: eks}}")
    expected = mesh_file.from_arguments(["aks", "eks"], chart="hashicorp")

    assert mesh_file.from_arguments(["aks", "eks"], chart="official") == expected
    assert mesh_file.load(tmp_path / "mesh.yaml") == expected


@pytest.mark.usefixtures("kubeconfig")
def test_chart_in_directory_named_official_wins(tmp_path):
    chart = shutil.copytree(OFFICIAL, tmp_path / "official")
    assert mesh_file.from_arguments(["aks", "eks"], chart="official").chart_path == str(chart.resolve())


@pytest.mark.usefixtures("kubeconfig")
@pytest.mark.parametrize("command", ["federate aks eks", "render aks eks", "federate --adopt aks eks", "upgrade"])
@pytest.mark.parametrize(
    ("chart", "hint"),
    [
        ("ligth", "use the chart light"),
        ("Official", "use the chart official"),
        ("hashicorp/consul", "use the chart hashicorp"),
        ("small", "use light for meshkit's own chart, or official"),
        ("./consul.tgz", "correct the path, or download the chart: helm pull"),
    ],
)
def test_unknown_chart_gets_hint(meshkit, world, command, chart, hint):
    if command == "upgrade":
        runner.run(world.context())

    result = meshkit(*command.split(), "--chart", chart)

    assert result.code == 2
    assert hint in read_hint(result)
    assert "VERSION" not in result.err


@pytest.mark.usefixtures("kubeconfig")
def test_upgrade_accepts_only_the_name_of_the_installed_chart(meshkit, world):
    saved_federations.federate(world)
    upgrade = ("upgrade", "--consul-version", "2.1.2", "--dry-run")

    assert meshkit(*upgrade, "--chart", "light").code == 0
    assert "has the light chart, which can't be changed" in meshkit(*upgrade, "--chart", "official").err
