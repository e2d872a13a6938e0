"""Test that Helm can render the files that meshkit writes for GitOps."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
import yaml

from fakes.federation import FakeFederation
from meshkit.lab import toolchain
from meshkit.mesh.federation import gitops_files, gitops_rendering
from meshkit.mesh.federation.gitops_rendering import Repository

GIVEN = {"aks": "203.0.113.1", "eks": "203.0.113.2"}


@pytest.fixture
def tree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Write the GitOps files for two datacenters that don't exist yet."""
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "state"))
    rendered = gitops_rendering.render_datacenters(FakeFederation().context(), GIVEN)
    texts = gitops_files.render_tree(rendered, "terraform", Repository("https://git.example/mesh.git"))
    gitops_files.write_tree(tmp_path / "tree", texts, gitops_files.find_local_charts(rendered))
    return tmp_path / "tree"


@pytest.mark.parametrize("release", ["consul", "mesh-probe"])
@pytest.mark.parametrize("datacenter", ["aks", "eks"])
def test_helm_renders_tree(tree: Path, datacenter: str, release: str) -> None:
    """Helm accepts the charts and values, and the workloads only use Secrets that SECRETS.md lists."""
    command = [str(toolchain.tool("helm")), "template", release, str(tree / "charts" / release), "-n", "consul"]
    command += ["-f", str(tree / datacenter / f"{release}.values.yaml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    manifests = [m for m in yaml.safe_load_all(done.stdout) if m]
    named = {
        volume["secret"]["secretName"]
        for manifest in manifests
        if manifest["kind"] in ("StatefulSet", "Deployment")
        for volume in manifest["spec"]["template"]["spec"]["volumes"]
        if "secret" in volume
    }
    assert named
    expected = (tree / "SECRETS.md").read_text()
    assert [name for name in named if f"| {datacenter} | consul | {name} |" not in expected] == []


@pytest.mark.parametrize("release", ["consul", "mesh-probe"])
def test_commit_in_chart_version_changes_no_object(tree: Path, release: str) -> None:
    """Flux appends the commit to the version. It would make labels invalid, and change the pods with each commit."""
    chart = tree / "charts" / release
    command = [str(toolchain.tool("helm")), "template", release, str(chart), "-n", "consul"]
    command += ["-f", str(tree / "aks" / f"{release}.values.yaml")]
    before = subprocess.check_output(command, text=True)
    metadata = yaml.safe_load((chart / "Chart.yaml").read_text())
    metadata["version"] += "+0123456789ab"
    (chart / "Chart.yaml").write_text(yaml.safe_dump(metadata))
    assert subprocess.check_output(command, text=True) == before
