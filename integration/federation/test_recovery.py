"""Test that a federation works without its primary, and that the primary can be recovered in a new cluster."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from federation.mesh import Mesh, wait_for
from lab_clusters import STRICT, Lab

from meshkit.lab import toolchain

pytestmark = [pytest.mark.lab, pytest.mark.slow]
AGENT = ("deploy/mesh-probe", "agent")
REQUESTS = """
import urllib.request
while True:
    try:
        urllib.request.urlopen("http://127.0.0.1:{port}/", timeout=5).read()
        print("passed", flush=True)
    except OSError as error:
        print(error, flush=True)
"""


@dataclass(frozen=True)
class Loss:
    """A federation of three datacenters, and a backup from before the primary was lost."""

    mesh: Mesh
    primary: str
    others: tuple[str, str]
    backup: Path

    @property
    def services(self) -> tuple[str, str]:
        """Return the mesh-probe services of the two remaining datacenters.

        An intention allows requests from the first service to the second service.
        """
        source, target = (f"mesh-probe-{name}" for name in self.others)
        return source, target

    def expect_unreachable(self, *arguments: str) -> str:
        """Run a meshkit command, check that it reports the unreachable primary, and return its output."""
        done = self.mesh.meshkit(*arguments, check=False)
        assert done.returncode in (1, 3), done.stdout + done.stderr
        assert self.primary in done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def loss(lab: Lab, third: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loss]:
    """Create a federation of three datacenters and a backup of it. Afterwards, start the lost cluster again."""
    mesh, (primary, second) = Mesh(lab), lab.names
    mesh.meshkit("federate", primary, second, third)
    found = Loss(mesh, primary, (second, third), tmp_path_factory.mktemp("backup") / "mesh.backup")
    mesh.meshkit("allow", *found.services)
    passphrase = found.backup.with_name("passphrase")
    passphrase.write_text("correct horse battery staple")
    mesh.meshkit("backup", str(found.backup), "--ca-passphrase-file", str(passphrase))
    yield found
    if mesh.meshkit("destroy", "--yes", check=False).returncode:  # a failed test has not recovered the primary
        mesh.meshkit("destroy", "--yes", "--skip", primary, check=False)
    mesh.meshkit("lab", "down", f"{primary}-new", check=False)
    mesh.meshkit("lab", "up", primary, *STRICT)


def test_lost_primary_is_recovered_in_new_cluster(loss: Loss, expire_certificate: Callable[[Mesh, str], None]) -> None:
    """Requests between the other datacenters continue, and no token or intention is lost."""
    mesh, (second, third) = loss.mesh, loss.others
    secrets, intentions = (mesh.folder / "secrets.json").read_bytes(), mesh.intentions()
    wait_for(lambda: mesh.request(second, third) == third, "the first request")
    expire_certificate(mesh, second)
    with traffic(mesh, second, third) as results:
        kubeconfig = mesh.lab.kubeconfig.read_bytes()
        mesh.meshkit("lab", "down", loss.primary)
        mesh.lab.kubeconfig.write_bytes(kubeconfig)  # clouds keep the context of a deleted cluster
        check_commands_without_primary(loss)
        new = f"{loss.primary}-new"
        mesh.meshkit("lab", "up", new, *STRICT)
        passphrase = ("--ca-passphrase-file", str(loss.backup.with_name("passphrase")))
        mesh.meshkit("recover", loss.primary, "--context", new, "--backup", str(loss.backup), "--yes", *passphrase)
    assert [result for result in results if result != "passed"] == []
    assert len(results) > 100
    assert mesh.intentions() == intentions
    assert mesh.elsewhere(loss.backup.parent / "state").intentions() == intentions
    mesh.wait_for_checks()
    assert (mesh.folder / "secrets.json").read_bytes() == secrets


def check_commands_without_primary(loss: Loss) -> None:
    """Renew a certificate, then check that the other commands describe the remaining datacenters."""
    source, target = (f"{name}/mesh-probe-{name}" for name in loss.others)
    renewed = json.loads(loss.expect_unreachable("rotate", "certificates", "--if-due", "-o", "json"))
    assert renewed["rotated"] == ["certificates"]
    assert loss.expect_unreachable("rotate", "gossip-key", "--yes") == ""

    def are_others_healthy() -> bool:
        status = json.loads(loss.expect_unreachable("status", "-o", "json"))
        links = {(link["from"], link["to"]): link["healthy"] for link in status["links"]}
        return bool(links[loss.others] and links[loss.others[::-1]])

    def is_acceptable(result: dict[str, str]) -> bool:
        is_expected = loss.primary in result["detail"] or result["code"] == "acl_replication_failed"
        return result["verdict"] != "fail" or is_expected

    wait_for(are_others_healthy, "healthy links between the remaining datacenters")
    loss.mesh.wait_for_checks(is_acceptable)
    loss.expect_unreachable("check")
    cause = json.loads(loss.mesh.retry("trace", source, target, "-o", "json"))["cause"]
    assert cause is None or cause["severity"] == "warning", cause  # about the lost primary
    loss.mesh.retry("probe", "run", *loss.others, "--count", "3")
    listed = json.loads(loss.expect_unreachable("certificates", "-o", "json"))
    assert {found["datacenter"] for found in listed} == set(loss.others)


@contextmanager
def traffic(mesh: Mesh, source: str, target: str) -> Iterator[list[str]]:
    """Send requests from a datacenter's mesh probe, one after the other, until the context exits.

    The yielded list is empty until then. Afterwards, it contains ``passed`` or an error for each request.
    """
    results: list[str] = []
    pod, container = AGENT
    script = REQUESTS.format(port=mesh.upstream(source, target))
    argv = ["--context", source, "-n", "consul", "exec", pod, "-c", container, "--", "python3", "-c", script]
    with subprocess.Popen(
        [str(toolchain.tool("kubectl")), *argv], env=mesh.lab.environment, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield results
        finally:
            process.terminate()
            results += (process.stdout.read() if process.stdout else "").splitlines()
