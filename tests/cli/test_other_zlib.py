"""Run the same version of meshkit from a second machine, whose zlib writes other bytes."""

import base64
from dataclasses import replace

import pytest

from fakes import saved_federations
from fakes.exports import FakeExports
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.programs import zip_archives
from meshkit.mesh.keeper.keeper_program import KEEPER, get_archive_name
from meshkit.probes.control import agent_program
from meshkit.probes.control.agent_program import AGENT
from meshkit.services.exports import export_objects
from meshkit.services.expose import proxy_objects
from meshkit.services.expose.pod.proxy_names import PROGRAM_MAP


@pytest.fixture
def run(meshkit):
    def run(line):
        result = meshkit(*line.split())
        assert result.code == 0, result.out + result.err
        return result.out

    return run


@pytest.fixture
def aks(world, run):
    """Return a cluster with all four programs."""
    saved_federations.federate(world)
    exports = FakeExports(world)
    run("federate --service-exports")
    exports.export("eks")
    run("expose eks/shop/backend --to aks/web")
    run("federate")
    return exports.clusters["aks"]


def change_zlib(monkeypatch):
    programs = (AGENT, KEEPER, proxy_objects.PROGRAM, export_objects.PROGRAM)
    stored = {program: program.binary_data for program in programs}
    monkeypatch.setattr(zip_archives, "LEVEL", 1)
    for program in programs:
        other = replace(program)
        assert other.binary_data != stored[program]
        assert other.digest == program.digest
        for name, cached in vars(other).items():
            monkeypatch.setitem(vars(program), name, cached)


def read_archives(cluster):
    return [each["binaryData"] for each in cluster.every("ConfigMap") if "binaryData" in each]


def test_other_machine_plans_and_changes_nothing(aks, run, monkeypatch):
    plan = run("federate --dry-run")
    archives = read_archives(aks)
    deployments = aks.every("Deployment")
    assert {name for each in archives for name in each} == {"agent.zip", "keeper.zip", "program.zip", "controller.zip"}
    change_zlib(monkeypatch)

    assert run("federate --dry-run") == plan
    run("federate")

    assert read_archives(aks) == archives
    assert aks.every("Deployment") == deployments


def test_other_machine_repairs_labels_of_immutable_archives(aks, run, monkeypatch):
    refs = [Ref("ConfigMap", name, "consul") for name in (agent_program.get_archive_name(), get_archive_name())]
    archives = read_archives(aks)
    for ref in refs:
        aks.patch(ref, {"metadata": {"labels": None}})
    change_zlib(monkeypatch)

    run("federate")

    assert all(aks.find(ref)["metadata"]["labels"] for ref in refs)
    assert read_archives(aks) == archives


@pytest.mark.parametrize(
    "stored", [b"", b"PK", zip_archives.write({"__main__.py": b""})], ids=["empty", "damaged", "old"]
)
def test_archive_with_other_files_is_replaced(aks, run, stored):
    archives = read_archives(aks)
    for name, key in ((PROGRAM_MAP, "program.zip"), (CONTROLLER, "controller.zip")):
        aks.patch(Ref("ConfigMap", name, SHARED_NAMESPACE), {"binaryData": {key: base64.b64encode(stored).decode()}})

    run("federate")

    assert read_archives(aks) == archives
