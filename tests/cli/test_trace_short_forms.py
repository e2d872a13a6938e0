"""Test the arguments of ``meshkit trace`` in the style of kubectl, and that no error shows a password."""

from __future__ import annotations

import json
import shlex
import shutil

import pytest

from fakes.plain_cluster import put_owner, put_pod, put_service
from meshkit import Fleet
from meshkit.diagnosis.trace.trace_arguments import parse_short
from meshkit.mesh.federation import runner, state_directory

ODD = "default/api-prod:6443/kube:admin"
CANARY = "c4n4ry"


def write_kubeconfig(folder, current="eks", namespace="shop"):
    names = ("aks", "eks", ODD)
    clusters = [{"name": name, "cluster": {"server": f"https://127.0.0.1:1/{i}"}} for i, name in enumerate(names)]
    contexts = [{"name": name, "context": {"cluster": name, "namespace": namespace}} for name in names]
    config = {"clusters": clusters, "contexts": contexts, "current-context": current}
    (folder / "kubeconfig").write_text(json.dumps(config))


@pytest.fixture
def run(meshkit, world, tmp_path):
    write_kubeconfig(tmp_path)
    for kube in world.clusters.values():
        for namespace in ("shop", "bank"):
            caller = put_pod(kube, "caller-1", "10.0.0.1", {"app": "caller"}, namespace)
            put_owner(kube, caller, "Deployment", "caller", {"app": "caller"})
            put_service(kube, "web", put_pod(kube, "web-0", "10.0.0.2", {"app": "web"}, namespace), {"app": "web"})
    return lambda arguments: meshkit("trace", *shlex.split(arguments))


def trace(run, arguments):
    result = run(f"{arguments} --via objects -o json")
    assert result.out, result.err
    return json.loads(result.out)


@pytest.mark.parametrize(
    ("arguments", "route"),
    [
        ("deploy/caller svc/web -n bank", "eks/bank/caller to eks/bank/web"),
        ("bank/caller shop/web", "eks/bank/caller to eks/shop/web"),
        ("bank/caller web", "eks/bank/caller to eks/bank/web"),
        ("caller web", "eks/shop/caller to eks/shop/web"),
        ("caller bank/web:80", "eks/shop/caller to eks/bank/web:80"),
        ("deploy/caller http://web -n bank --context aks", "aks/bank/caller to http://web"),
        ("svc/web web.bank", "eks/shop/web to eks/bank/web"),
        ("po/caller-1 web.bank.svc.cluster.local", "eks/shop/caller-1 to eks/bank/web"),
        ("caller web:80/healthz", "eks/shop/caller to web:80"),
        ("caller web:80/api/health", "eks/shop/caller to web:80"),
        ("deploy/caller aks/bank/web", "eks/shop/caller to aks/bank/web"),
        ("aks/bank/caller web", "aks/bank/caller to aks/bank/web"),
        ("aks/bank/caller svc/web:http -n shop", "aks/bank/caller to aks/shop/web:http"),
        ("aks/bank/caller shop/web", "aks/bank/caller to aks/shop/web"),
        ("aks/bank/caller web:80/healthz", "aks/bank/caller to web:80"),
        ("aks/bank/caller pod/web-0:5432", "aks/bank/caller to aks/bank/web-0:5432"),
    ],
)
def test_short_forms_are_expanded(run, arguments, route):
    assert trace(run, arguments)["route"] == route


def test_pod_as_destination_uses_its_declared_port(run):
    assert "pod web-0 port 8080" in str(trace(run, "caller pod/web-0")["hops"])


def test_context_can_have_colons_and_slashes(run, world, tmp_path):
    world.clusters[ODD] = world.clusters["eks"]
    world.clusters[ODD]._context = ODD
    write_kubeconfig(tmp_path, current=ODD)
    route = f"{ODD}/shop/caller to {ODD}/shop/web"
    assert trace(run, "caller web")["route"] == trace(run, f"{ODD}/shop/caller {ODD}/shop/web")["route"] == route


@pytest.mark.parametrize(
    ("kind", "spellings"),
    [
        ("Deployment", "deploy deployment Deployment deployments.apps deployment.v1.apps"),
        ("StatefulSet", "sts statefulset statefulsets.apps"),
        ("DaemonSet", "ds daemonset daemonsets.apps"),
        ("Job", "job jobs job.batch"),
        ("Pod", "po pod pods"),
        ("Service", "svc service services"),
    ],
)
def test_spellings_of_kubectl_name_kind(kind, spellings):
    assert {parse_short(f"{each}/web").kind for each in spellings.split()} == {kind}


def test_kind_selects_among_equal_names(run, world):
    kube = world.clusters["eks"]
    put_owner(
        kube, put_pod(kube, "caller-0", "10.0.0.3", {"app": "caller"}), "StatefulSet", "caller", {"app": "caller"}
    )
    put_pod(kube, "caller", "10.0.0.4", {})
    for kind, pod in {"deploy": "caller-1", "sts": "caller-0", "pod": "caller"}.items():
        assert trace(run, f"{kind}/caller web")["hops"][0]["detail"].endswith(f"pod {pod}")


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ("eks/frontend aks/backend", "found no federation"),
        ("shp/caller shp/web", "without a federation, name the source as"),
        ("eks/caller http://web", "add the namespace: eks/NAMESPACE/caller"),
        ("eks/shop/caller aks/web:80", "add the namespace: aks/shop/web:80"),
        ("job/caller web", "found no Job caller in namespace shop"),
        ("caller deploy/web", "such as svc/web"),
        ("caller db.example.org", "db.example.org:443"),
        ("caller 10.0.0.2", "10.0.0.2:443"),
        ("caller svc/web:0", "expected a port from 1"),
        ("caller pod/db-0:5432", "found no pod db-0"),
        ("caller pod/web-0:grpc", "such as pod/web-0:8080"),
        ("caller web -n Shop", "invalid namespace"),
        ("caller web --context gone", "has no context 'gone'"),
    ],
)
def test_bad_arguments_get_clear_errors(run, arguments, words):
    result = run(arguments)
    assert result.code == 2
    assert words in result.err


def test_namespace_is_default_without_setting(run, tmp_path):
    write_kubeconfig(tmp_path, namespace=None)
    assert "in namespace default" in run("caller web").err


def test_missing_current_context_gets_corrected_command(run, tmp_path):
    write_kubeconfig(tmp_path, current="")
    corrected = run("deploy/caller svc/web -n bank").err.partition("meshkit trace ")[2]
    assert trace(run, corrected)["route"] == "aks/bank/caller to aks/bank/web"


@pytest.mark.parametrize("is_on_machine", [True, False])
def test_datacenter_wins_over_namespace(run, world, is_on_machine):
    runner.run(world.context())
    put_pod(world.clusters["eks"], "frontend", "10.0.0.3", {}, "eks")
    for name in () if is_on_machine else state_directory.known():
        shutil.rmtree(state_directory.State(name).path)
    assert "traces through a federation support only" in run("eks/frontend aks/backend --via objects").err
    assert trace(run, "shop/caller shop/web")["route"] == "eks/shop/caller to eks/shop/web"


@pytest.mark.usefixtures("run")
def test_python_api_accepts_short_forms():
    found = Fleet().trace("deploy/caller", "svc/web", namespace="bank", contexts=["aks"], via="objects")
    assert found.route == "aks/bank/caller to aks/bank/web"


@pytest.mark.parametrize(
    "url",
    [
        f"postgres://app:{CANARY}@web/db",
        f"postgres://app:{CANARY}/x@{CANARY}#@web/db",
        f"postgres://web/db?password=a&{CANARY}",
        f"https://app:{CANARY}@web",
    ],
)
def test_password_is_never_printed(run, tmp_path, url):
    commands = [
        *(f"caller {url} --via objects -o {output}" for output in ("table", "json", "html")),
        *(f"{url} {other}" for other in ("web", "aks/backend", url)),
        *(f"caller web {more}{url}" for more in ("", "URL=", "--via ", "--ca-file ", "--context=", "--timeout ", "-o")),
    ]
    for command in commands:
        result = run(f"{command} --verbose")
        assert result.out or result.code == 2, result.err
        assert CANARY not in result.out + result.err, command
    write_kubeconfig(tmp_path, current="")
    assert CANARY not in run(f"caller {url}").err
