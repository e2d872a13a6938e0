"""Test that secrets are only in Kubernetes Secrets and in the state directory.

The CA key is only in the state directory.
"""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from federation.mesh import Mesh
from lab_clusters import Lab

pytestmark = pytest.mark.lab

READABLE = "configmaps,pods,events,services,deployments,statefulsets,serviceaccounts,nodes,persistentvolumes"


@pytest.fixture(scope="module")
def secrets(federated: Mesh) -> dict[str, str]:
    """Return all secrets of the federation by name. For private keys, return a line of their base64 text."""
    held = json.loads((federated.folder / "secrets.json").read_text())
    found = {"gossip key": held["gossip"]} | {f"token {name}": token for name, token in held["tokens"].items()}
    for path in federated.folder.glob("*.pem"):
        _, begin, key = path.read_text().partition("PRIVATE KEY-----\n")
        assert begin, path
        found[f"key in {path.name}"] = key.splitlines()[1]
    assert len(found) == 1 + 6 + 3
    return found


def test_no_secrets_in_other_objects(federated: Mesh, secrets: dict[str, str]) -> None:
    """Check pods, ConfigMaps, events and all other kinds except Secrets."""
    for context in federated.names:
        readable = federated.lab.kubectl(context, "get", READABLE, "--all-namespaces", "-o", "json")
        assert "mesh-probe" in readable
        assert find_secrets(readable, secrets) == []


def test_no_secrets_in_helm_releases(federated: Mesh, secrets: dict[str, str]) -> None:
    """Check values and manifests of all revisions."""
    for context in federated.names:
        releases = list(release_documents(federated.lab, context))
        assert {json.loads(text)["name"] for text in releases} == {"consul", "mesh-probe"}
        assert [find_secrets(text, secrets) for text in releases] == [[]] * len(releases)


def test_no_secrets_in_process_arguments(federated: Mesh, secrets: dict[str, str]) -> None:
    """Check all processes of this machine, including the processes of the pods."""
    lines = {path: _read(path) for path in Path("/proc").glob("[0-9]*/cmdline")}
    assert any("consul\0agent" in line for line in lines.values()), "the search itself must see the servers"
    assert {path: found for path, line in lines.items() if (found := find_secrets(line, secrets))} == {}
    del federated


def test_no_secrets_in_logs(federated: Mesh, secrets: dict[str, str]) -> None:
    """Check all containers in the namespace, with init containers."""
    for context in federated.names:
        for pod in federated.kubectl(context, "get", "pods", "-o", "name").split():
            text = federated.kubectl(context, "logs", pod, "--all-containers", "--tail=-1")
            assert find_secrets(text, secrets) == [], f"{context} {pod}"


def test_ca_key_is_in_no_cluster(federated: Mesh, secrets: dict[str, str]) -> None:
    """All other secrets are in the clusters, but the CA key is not."""
    for context in federated.names:
        held = json.dumps(
            [
                {key: base64.b64decode(value).decode(errors="replace") for key, value in item.get("data", {}).items()}
                for item in federated.lab.get(context, "secrets", "--all-namespaces")["items"]
            ]
        )
        assert "gossip key" in find_secrets(held, secrets), "the search itself must find what is there"
        assert f"key in server-{context}.pem" in find_secrets(held, secrets)
        assert "key in authority.pem" not in find_secrets(held, secrets)


def test_management_token_is_only_in_primary(federated: Mesh) -> None:
    # The Secrets of a secondary must not give access to the whole federation.
    primary, secondary = federated.names
    assert "meshkit-bootstrap-token" in federated.kubectl(primary, "get", "secrets", "-o", "name")
    assert "meshkit-bootstrap-token" not in federated.kubectl(secondary, "get", "secrets", "-o", "name")


def test_state_directory_is_private(federated: Mesh) -> None:
    """Directories have mode 0700, and files have mode 0600."""
    paths = [federated.folder, *federated.folder.rglob("*")]
    assert [path for path in paths if path.stat().st_mode & 0o777 != (0o700 if path.is_dir() else 0o600)] == []


def find_secrets(text: str, secrets: dict[str, str]) -> list[str]:
    """Return the names of the secrets that a text contains, plain or in base64."""
    forms = {name: (secret, base64.b64encode(secret.encode()).decode()) for name, secret in secrets.items()}
    return [name for name, held in forms.items() if any(form in text for form in held)]


def release_documents(lab: Lab, context: str) -> Iterator[str]:
    """Yield all revisions of Helm releases as JSON.

    Helm stores them in Secrets as compressed JSON, encoded twice with base64.
    """
    for item in lab.get(context, "-n", "consul", "secrets", "-l", "owner=helm")["items"]:
        packed = base64.b64decode(base64.b64decode(item["data"]["release"]))
        yield gzip.decompress(packed).decode()


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""  # the process has ended
