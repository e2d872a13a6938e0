"""Test the current code with the exports, outages and future certificates that each release since 0.3.0 stores."""

import json
import os
import shutil
from pathlib import Path

import pytest

from fakes.backends import replace_backends
from fakes.exports import FakeExports
from linux_only import needs_linux
from meshkit import Fleet
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import FUTURE_CERTS
from meshkit.mesh.federation.state_directory import root
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import Records
from released import COMMITS, extract

pytestmark = needs_linux("the code of released commits")

STORED_KINDS = ("Namespace", "Secret", "ConfigMap", "ServiceExport")
WRITE_OUTAGES = """
import json, sys
sys.path.append("tests/probes/outages")
from simulation import Fault, Simulation, layers
run = Simulation(layers("aks", "eks"), Fault(100, 300), Fault(1500)).run(1700)
lines = [*run.past, *(line for each in run.ledgers.values() for line in each.ongoing.as_json())]
print(json.dumps([lines, [[each.layer, each.began, each.ended] for each in run.outages]]))
"""


@pytest.fixture(scope="module", params=COMMITS[4:], ids=lambda commit: commit[:8])
def release(request, tmp_path_factory):
    return extract(request.param, tmp_path_factory.mktemp("release"))


@pytest.fixture
def world(release, monkeypatch, tmp_path):
    """Return clusters with the release's data, on the machine with its state directory."""
    kubeconfig = tmp_path / "kubeconfig"
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    program = Path(__file__).with_name("write_exports.py.txt").read_text()
    environment = os.environ | {"MESHKIT_STATE_DIR": str(tmp_path / "released")}
    written = json.loads(release.python(program, environment=environment))
    kubeconfig.write_text(json.dumps({"contexts": [{"name": name, "context": {}} for name in written]}))
    shutil.copytree(tmp_path / "released", root(), dirs_exist_ok=True)
    made = replace_backends(monkeypatch)
    for name, objects in written.items():
        for each in objects:
            if each["kind"] in STORED_KINDS or (
                each["kind"] == "Service" and each["metadata"]["namespace"] != "consul"
            ):
                made.clusters[name].put(each)
    return made


def test_federate_keeps_ports_of_imports_and_future_certificates(world):
    exports = FakeExports(world)
    exports.silent.add("eks")  # so only the stored entries name the Service

    def read():
        ports = {key: each["listen"] for key, each in exports.read_ports("aks").items()}
        return ports, world.clusters["eks"].find(Ref("Secret", FUTURE_CERTS, "consul"))["data"]

    ports, certificates = read()
    assert ports.keys() == {"store_shop.80", "store_shop.6379"}
    assert certificates

    Fleet().federate("aks", "eks")

    assert read() == (ports, certificates)


def test_ended_and_ongoing_outages_are_read_whole(release):
    lines, expected = json.loads(release.python(WRITE_OUTAGES))
    assert len(expected) == 2
    assert [[each.layer, each.began, each.ended] for each in find_outages(Records.parse(lines))] == expected
