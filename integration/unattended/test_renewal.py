"""Test the renewal of server certificates with GitOps, and the limits of the keeper's rights."""

import json
import signal

import pytest
from expose.accounts import log_in
from federation.mesh import NAMESPACE, wait_for, writes
from gitops.test_federate import AWAITED, sync_tree
from unattended.server_certificates import read_served, shorten

from meshkit.base.errors import ForbiddenError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.mesh.consul import consul_names

pytestmark = [pytest.mark.lab, pytest.mark.slow]

SERVER_START = ("get", "pod", "consul-server-0", "-o", "jsonpath={..startedAt}")
CHANGE = {"metadata": {"labels": {"changed": "yes"}}}
NEW_SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "new", "namespace": NAMESPACE}}


def secret(name):
    return Ref("Secret", name, NAMESPACE)


REFUSED = {
    "read the management token": lambda kube: kube.get(secret(consul_names.TOKENS["bootstrap"])),
    "read the gossip key": lambda kube: kube.get(secret(consul_names.GOSSIP)),
    "read the state": lambda kube: kube.get(secret("meshkit-state")),
    "read the shared CA key": lambda kube: kube.get(secret("meshkit-ca-key")),
    "read in another namespace": lambda kube: kube.get(Ref("Secret", consul_names.SERVER_CERT, "default")),
    "list Secrets": lambda kube: kube.list("Secret", NAMESPACE),
    "create a Secret": lambda kube: kube.apply(NEW_SECRET),
    "change the CA": lambda kube: kube.patch(secret(consul_names.CA), CHANGE),
    "change the future certificates": lambda kube: kube.patch(secret(consul_names.FUTURE_CERTS), CHANGE),
    "delete the server certificate": lambda kube: kube.delete(secret(consul_names.SERVER_CERT)),
    "change itself": lambda kube: kube.patch(Ref("Deployment", consul_names.KEEPER, NAMESPACE), CHANGE),
    "delete a server": lambda kube: kube.delete(Ref("Pod", "consul-server-0", NAMESPACE)),
}


@pytest.fixture(scope="module")
def tree(tmp_path_factory):
    return tmp_path_factory.mktemp("gitops") / "tree"


@pytest.fixture(scope="module")
def mesh(unfederated, tree):
    unfederated.stop_at(AWAITED, signal.SIGKILL, "federate", "--gitops", *unfederated.names)
    unfederated.meshkit("render", "--output-dir", str(tree))
    try:
        sync_tree(unfederated, tree, "apply")
        unfederated.federate()
        yield unfederated
    finally:
        sync_tree(unfederated, tree, "delete")


@pytest.fixture(scope="module")
def keeper(mesh, tmp_path_factory):
    """Return a client with the keeper's account in the primary."""
    lab = log_in(mesh.lab, NAMESPACE, consul_names.KEEPER, tmp_path_factory.mktemp("keeper"))
    kube = KubeClient(mesh.names[0], str(lab.kubeconfig))
    assert kube.get(secret(consul_names.CA))
    return kube


@pytest.mark.parametrize("action", REFUSED)
def test_keeper_is_refused(keeper, action):
    with pytest.raises(ForbiddenError):
        REFUSED[action](keeper)


def test_keeper_may_update_only_server_certificate(mesh):
    ask = ("auth", "can-i", f"--as=system:serviceaccount:{NAMESPACE}:{consul_names.KEEPER}", "update")
    secrets = mesh.kubectl(mesh.names[0], "get", "secrets", "-o", "name").split()
    allowed = [each for each in secrets if mesh.kubectl(mesh.names[0], *ask, each, check=False).strip() == "yes"]
    assert allowed == [f"secret/{consul_names.SERVER_CERT}"]


def test_status_names_earlier_day_while_keeper_lacks_rights(mesh, tree):
    day = mesh.status()["deadline"]["at"]
    mesh.kubectl(mesh.names[1], "delete", "rolebinding", consul_names.KEEPER)
    mesh.kubectl(
        mesh.names[1], "wait", "pod", f"-lapp={consul_names.KEEPER}", "--for=condition=Ready=False", "--timeout=5m"
    )
    status = mesh.status()
    assert int(day[:4]) - int(status["deadline"]["at"][:4]) >= 4
    assert "renewal_stopped" in {problem["code"] for problem in status["problems"]}
    sync_tree(mesh, tree, "apply")
    wait_for(lambda: mesh.status()["deadline"]["at"] == day, "the original deadline")


def test_servers_get_new_certificates_without_restart_or_failed_request(mesh, tree):
    first, second = mesh.names
    mesh.meshkit("allow", consul_names.probe_service(first), consul_names.probe_service(second))
    wait_for(lambda: mesh.request(first, second) == second, "a request")
    starts = [mesh.kubectl(name, *SERVER_START) for name in mesh.names]
    shorten(mesh, lifetime_s=300, duration_s=3600)
    old = {name: read_served(mesh, name).not_before for name in mesh.names}
    backup = mesh.lab.get(second, "-n", NAMESPACE, "secret", consul_names.SERVER_CERT)["data"]
    sync_tree(mesh, tree, "apply")

    def are_renewed():
        assert mesh.request(first, second) == second
        return all(read_served(mesh, name).not_before > start for name, start in old.items())

    wait_for(are_renewed, "new certificates in all servers")
    assert [mesh.kubectl(name, *SERVER_START) for name in mesh.names] == starts

    restore = ("-n", NAMESPACE, "patch", "secret", consul_names.SERVER_CERT, "--patch-file=/dev/stdin")
    mesh.lab.kubectl(second, *restore, text=json.dumps({"data": backup}))
    read = ("get", "secret", consul_names.SERVER_CERT, "-o", r"jsonpath={.data.tls\.crt}")
    wait_for(lambda: mesh.kubectl(second, *read) != backup["tls.crt"], "the repair of the restored Secret")

    mesh.meshkit(*mesh.status()["deadline"]["command"].split()[1:])
    assert writes(mesh.federate("--dry-run")) == []
    assert "deadline_near" not in {problem["code"] for problem in mesh.status()["problems"]}
