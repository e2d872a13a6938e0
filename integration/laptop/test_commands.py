"""Run the commands over a slow and unreliable path to the API servers, and with credentials that expire."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from bench import release_app
from expose.apps import CALLING, SERVING, Store
from federation.mesh import Mesh
from releases.shop import Shop

from meshkit.lab import cluster_registry

pytestmark = pytest.mark.lab

LAPTOP = ("--api-delay", "40ms", "--api-drop-every", "15")


def run(mesh, lines):
    """Run commands, each only once. NEAR and FAR stand for the clusters."""
    for line in lines.strip().splitlines():
        mesh.meshkit(*line.replace("NEAR", mesh.names[0]).replace("FAR", mesh.names[1]).split())


@pytest.fixture(scope="module")
def store(unfederated):
    made = Store(unfederated.lab, *unfederated.names)
    made.install()
    yield made
    unfederated.destroy()
    for name in unfederated.names:
        made.lab.kubectl(name, "delete", "namespace", "-l", "test=expose")


@pytest.fixture
def mesh(unfederated, store):
    assert store.lab is unfederated.lab
    yield unfederated
    unfederated.destroy()


def log_in_briefly(mesh, folder, *, announced_s):
    """Return the federation for a user whose certificates last 8 s. The plugin announces the end that much earlier."""
    document = yaml.safe_load(mesh.lab.kubeconfig.read_text())
    program = Path(__file__).with_name("login_program.py")
    for entry in document["users"]:
        arguments = [str(program), str(cluster_registry.find(entry["name"]).folder / "pki"), str(announced_s)]
        plugin = {"apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never"}
        entry["user"] = {"exec": plugin | {"command": sys.executable, "args": arguments}}
    path = folder / f"kubeconfig{announced_s}"
    path.write_text(yaml.safe_dump(document))
    return Mesh(replace(mesh.lab, kubeconfig=path))


def count_probes(mesh, count):
    """Run probes for longer than a connection or a credential lasts. Return the counts, and the messages."""
    done = mesh.meshkit(
        "probe",
        "run",
        "--from",
        mesh.names[0],
        "--to",
        mesh.names[1],
        "--count",
        str(count),
        "--interval",
        "0.5s",
        "-o",
        "json",
    )
    return {each["sent"] for each in json.loads(done.stdout)["series"]}, done.stderr


def test_path_affects_other_clients_but_not_the_lab(lab):
    name = lab.names[0]
    url = f"https://{cluster_registry.find(name).address}:6443/readyz"
    curl = ["curl", "-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{time_appconnect}", url]
    with lab.switched("--api-delay", "40ms", "--api-drop-every", "3", names=[name]):
        runs = [subprocess.run(curl, capture_output=True, text=True, check=False) for _ in range(9)]
        assert lab.get(name, "namespace", "default")["kind"] == "Namespace"
    assert sum(each.returncode != 0 for each in runs) == 3
    assert min(float(each.stdout) for each in runs if each.returncode == 0) >= 0.16  # two round trips
    with lab.switched("--api-drop-every", "1", names=[name]):
        clusters = json.loads(lab.meshkit("lab", "status", "-o", "json").stdout)["clusters"]
        assert [(each["ready"], each["api_drop_every"]) for each in clusters if each["name"] == name] == [(True, 1)]
        done = lab.meshkit("federate", *lab.names, "--dry-run", check=False)
    assert (done.returncode, "closed the connection during the TLS handshake" in done.stderr) == (3, True), done.stderr


def test_commands_succeed_while_new_connections_are_lost(mesh, store, namespace, tmp_path):
    mesh.meshkit("lab", "load", str(release_app.build_image()), *(f"--cluster={each}" for each in mesh.names))
    release_app.create_chart(tmp_path)
    shop = Shop(mesh.lab, *set(map(namespace, mesh.names)), tmp_path)
    with mesh.lab.switched(*LAPTOP):
        mesh.federate()
        store.expose("web")
        run(
            mesh,
            f"""
            status
            check --deep
            expose list
            shift web FAR=100
            trace NEAR/{CALLING} FAR/{SERVING}/web
            drain NEAR
            undrain NEAR
            traffic
            allow mesh-probe-NEAR mesh-probe-FAR
            trace NEAR/mesh-probe-NEAR FAR/mesh-probe-FAR
            trace pod/servers svc/web -n {SERVING} --context NEAR --yes
            intentions
            consul members -wan
            probe matrix
            probe bandwidth NEAR FAR --yes --for 2s
            probe schedule --yes
            probe schedule delete --yes
            capture NEAR --for 2s
            rotate gossip-key --yes
            support-bundle --write {tmp_path}/bundle.tar.gz
            """,
        )
        shop.deploy("v1")
        shop.deploy("v2")
        shop.run("rollback", "backend", "--yes")
        assert shop.read_versions() == ["v1", "v1"]  # kubectl repeats reads, but not writes
        shop.run("delete", "backend", "--yes")
        run(mesh, "expose delete web --yes\ndestroy --yes")


def test_commands_succeed_while_connections_are_cut(mesh, store):
    with mesh.lab.switched(*LAPTOP, "--api-cut-every", "7s"):
        mesh.federate()
        store.expose("web", only_far=True)
        run(mesh, f"status\ncheck --deep\ntrace NEAR/{CALLING} FAR/{SERVING}/web\n" * 3)
        counts, messages = count_probes(mesh, 30)
    assert max(counts) == 30
    assert "their results have a gap" in messages
    assert set(store.count_answers()) == {store.far}


def test_commands_succeed_while_credentials_expire(mesh, tmp_path):
    with mesh.lab.switched(*LAPTOP):
        log_in_briefly(mesh, tmp_path, announced_s=2).federate()
        surprised = log_in_briefly(mesh, tmp_path, announced_s=-3600)
        assert count_probes(surprised, 30)[0] == {30}
        run(surprised, "rotate gossip-key --yes\ncheck")
