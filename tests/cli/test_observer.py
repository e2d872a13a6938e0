"""Turn the observer on and off in fake clusters."""

import pytest
import yaml

from meshkit.base.kubernetes import secret_text
from meshkit.base.model.observer_protocol import NAME, NAMESPACE, TEAM
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.services.exports.export_objects import create_object
from meshkit.services.observer.observer_installation import SECRET

DEPLOYMENT = Ref("Deployment", NAME, NAMESPACE)


@pytest.fixture
def run(meshkit, world):
    """Turn the observer on, and return a function that runs a command."""

    def run(line, code=0):
        result = meshkit(*line.split())
        assert result.code == code, result.out + result.err
        return result

    runner.run(world.context())
    run("federate --observer")
    return run


def read_token(world):
    return secret_text(world.clusters["aks"].find(SECRET), "token")


def test_only_explicit_key_turns_observer_off_and_revokes_token(run, world, tmp_path):
    token = read_token(world)
    file = tmp_path / "mesh.yaml"
    document = {"datacenters": {name: {"context": name} for name in ("aks", "eks")}}
    file.write_text(yaml.safe_dump(document))
    run(f"federate -f {file}")
    file.write_text(yaml.safe_dump(document | {"observer": False}))
    assert "--yes" in run(f"federate -f {file}", 2).err
    assert world.clusters["aks"].find(DEPLOYMENT)

    run(f"federate -f {file} --yes")
    assert not world.context().consul("aks").token(token)
    assert b"observer" not in world.state.identity().dump()  # released versions refuse unknown keys


@pytest.mark.parametrize("command", ["federate --no-observer", "leave eks --keep-secrets", "destroy"])
def test_removal_leaves_nothing(run, world, command):
    cluster = world.clusters["eks"]
    cluster.put(create_object("RoleBinding", "shop", "consul", roleRef={"kind": "Role", "name": TEAM}))
    run(f"{command} --yes")
    assert not cluster.find(Ref("Namespace", NAMESPACE))
    assert not cluster.find(Ref("RoleBinding", "shop", "consul"))
    assert not cluster.every("ClusterRole") + cluster.every("ValidatingAdmissionPolicy")


@pytest.mark.parametrize("command", ["rotate tokens", "leave eks"])
def test_rotation_replaces_token(run, world, command):
    old = read_token(world)
    run(f"{command} --yes")
    consul = world.context().consul("aks")
    assert consul.token(read_token(world))
    assert not consul.token(old)


def test_rendered_files_have_observer_without_its_token(run, world, tmp_path):
    run(f"render --output-dir {tmp_path / 'git'}")
    text = "".join(path.read_text() for path in (tmp_path / "git").rglob("*.yaml"))
    assert "observer.zip" in text
    assert world.clusters["aks"].find(SECRET)["data"]["token"] not in text
