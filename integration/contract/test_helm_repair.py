"""Test that meshkit repairs its own interrupted Helm releases, but not those that another program is changing."""

from __future__ import annotations

import json
import shlex
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from lab_clusters import Lab, pod

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import REVISION_LABEL
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

NAME, TIMEOUT_S = "held", 120.0


@dataclass(frozen=True)
class Release:
    """A release that meshkit installed. With the value ``hold``, helm waits for a hook that never ends."""

    lab: Lab
    namespace: str
    chart: Path
    helm: HelmClient

    def install(self) -> None:
        """Install or upgrade the release like meshkit."""
        self.helm.install(NAME, self.namespace, self.chart, {}, "meshkit test")

    def read_status(self) -> str:
        """Return the status of the last revision."""
        found = self.helm.release(NAME, self.namespace)
        return found.status if found else ""

    @contextmanager
    def hold(self, *arguments: str) -> Iterator[None]:
        """Run helm until the block ends, then kill it."""
        command = [str(toolchain.tool("helm")), "--kube-context", self.lab.names[0], "-n", self.namespace, *arguments]
        with subprocess.Popen(command, env=self.lab.environment) as process:
            try:
                wait_until(lambda: self.read_status() == f"pending-{arguments[0]}", TIMEOUT_S, "a pending release")
                yield
            finally:
                process.kill()


@pytest.fixture
def release(lab: Lab, namespace: Callable[[str], str], tmp_path: Path) -> Release:
    hook = pod("hook", "true", nodeSelector={"no-such": "node"})
    hook["metadata"]["annotations"] = {"helm.sh/hook": "post-upgrade,post-rollback"}
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text(f"{{apiVersion: v2, name: {NAME}, version: 1.0.0}}")
    (tmp_path / "templates" / "hook.yaml").write_text(f"{{{{ if .Values.hold }}}}{json.dumps(hook)}{{{{ end }}}}")
    (tmp_path / "templates" / "map.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: held}}")
    helm = HelmClient(lab.names[0], executable=str(toolchain.tool("helm")), kubeconfig=str(lab.kubeconfig))
    made = Release(lab, namespace(lab.names[0]), tmp_path, helm)
    made.install()
    return made


def test_upgrade_of_another_program_is_left_alone_until_user_follows_hint(release: Release) -> None:
    with (
        release.hold("upgrade", NAME, str(release.chart), "--set", "hold=true"),
        pytest.raises(MeshkitError, match="another program is changing") as raised,
    ):
        release.install()
    assert release.read_status() == "pending-upgrade"

    hint = shlex.split(raised.value.hint.partition(": helm ")[2])
    subprocess.run([str(toolchain.tool("helm")), *hint], env=release.lab.environment, check=True)
    release.install()
    assert release.read_status() == "deployed"


def test_rollback_of_another_program_is_left_alone(release: Release) -> None:
    with release.hold("upgrade", NAME, str(release.chart), "--set", "hold=true"):
        pass
    with release.hold("rollback", NAME, "2"), pytest.raises(MeshkitError, match="another program is changing"):
        release.install()
    assert release.read_status() == "pending-rollback"


def test_killed_upgrade_of_meshkit_is_repaired(release: Release) -> None:
    with release.hold("upgrade", NAME, str(release.chart), "--set", "hold=true", "--labels", f"{REVISION_LABEL}=2"):
        pass
    release.install()
    assert release.read_status() == "deployed"
