"""Test the current code with the exposures that each release since 0.2.0 stores during the test."""

import json
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

from fakes.backends import replace_backends
from fakes.members import create_stateful_set
from fakes.proxies import FakeProxies
from linux_only import needs_linux
from meshkit import Fleet
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.state_directory import root
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY, PROXY
from released import COMMITS, extract

pytestmark = needs_linux("the code of released commits")

OPTIONS = "--allow-range 10.1.0.0/16 --survive-outage 10s --overflow-on 503 --proxy-setting workers=2"
COMMANDS = ("expose eks/shop/db --to aks/shop", f"expose eks/shop/backend aks/shop/backend --to aks/web {OPTIONS}")
STORED_KINDS = ("Namespace", "Secret", "ConfigMap", "EndpointSlice")
SLICE = Ref("EndpointSlice", "meshkit-db", "shop")


@dataclass(frozen=True)
class Written:
    """A release's state directory, and its Kubernetes objects by cluster."""

    state: Path
    objects: dict[str, list[dict]]


@pytest.fixture(scope="module", params=COMMITS[3:], ids=lambda commit: commit[:8])
def written(request, tmp_path_factory):
    release = extract(request.param, tmp_path_factory.mktemp("release"))
    folder = tmp_path_factory.mktemp("data")
    environment = os.environ | {"MESHKIT_STATE_DIR": str(folder / "state"), "KUBECONFIG": str(folder / "kubeconfig")}
    program = Path(__file__).with_name("write_exposures.py.txt").read_text()
    return Written(folder / "state", json.loads(release.python(program, *COMMANDS, environment=environment)))


@pytest.fixture(params=["same machine", "other machine"])
def world(request, written, monkeypatch, tmp_path):
    """Return clusters with the release's data. Another machine has only the copy of the state in the clusters."""
    kubeconfig = tmp_path / "kubeconfig"
    kubeconfig.write_text(json.dumps({"contexts": [{"name": name, "context": {}} for name in written.objects]}))
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    if request.param == "same machine":
        shutil.copytree(written.state, root(), dirs_exist_ok=True)
    made = replace_backends(monkeypatch)
    proxies = FakeProxies(made)
    proxies.put_service("eks", "shop", "db", clusterIP="None", selector={"app": "db"}, ports=[{"port": 5432}])
    made.clusters["eks"].put(create_stateful_set("db", 2))
    for name, objects in written.objects.items():
        for manifest in objects:
            if manifest["kind"] in STORED_KINDS:
                made.clusters[name].put(manifest)
    return made


def read_ports(world, namespace):
    """Return the ports on which the calling proxies listen."""
    config = json.loads(world.clusters["aks"].find(Ref("ConfigMap", PROXY, namespace))["data"][CONFIG_KEY])
    return {each["key"]: each["listen"] for each in config["imports"]}


def test_exposures_keep_their_members_and_options(world):
    Fleet().federate("aks", "eks")

    federation = world.state.identity().federation
    exposures = {each.name: each for each in federation.exposures}
    assert exposures["db"].headless
    assert exposures["db"].hostnames == ("db-0", "db-1")
    assert exposures["backend"].allowed_ranges == ("10.1.0.0/16",)
    assert exposures["backend"].outage_s == 10
    assert exposures["backend"].overflow == (503,)
    assert {each.workers for each in federation.proxies} == {2}


def test_federate_keeps_the_names_and_ports_of_members(world):
    before = read_ports(world, "shop")
    assert before.keys() == {"db-0_db.5432", "db-1_db.5432"}

    Fleet().federate("aks", "eks")

    assert read_ports(world, "shop") == before
    assert [each["hostname"] for each in world.clusters["aks"].find(SLICE)["endpoints"]] == ["db-0", "db-1"]
