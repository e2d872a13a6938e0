"""Compare the charts with those of each released commit, both rendered by the real Helm."""

from __future__ import annotations

import json
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from charts import rendering
from charts.rendering import Manifest, Values
from linux_only import find_lab_tool, needs_linux
from meshkit import __version__
from released import COMMITS, Release, extract

pytestmark = needs_linux("the code of released commits")

PRINT_VALUES = """
import json, sys
sys.path.insert(0, "tests")
from charts import rendering
print(json.dumps({name: rendering.meshkit_values(name, 1) for name in rendering.NAMES}))
"""
FEDERATE_AFTER_LATER_VERSION = """
import json, sys
from pathlib import Path
sys.path.insert(0, "tests")
from fakes.federation import FakeFederation
from meshkit.federation import runner
mesh = FakeFederation()
runner.run(mesh.context())
helm = mesh.wan.helms["aks"]
for name in ("consul", "mesh-probe"):
    helm.install(name, "consul", Path(sys.argv[1], name), helm._values["consul", name], "meshkit 0123456789abcdef")
before = [helm.chart(name, "consul").version for name in ("consul", "mesh-probe")]
runner.run(mesh.context())
print(json.dumps([before, [helm.chart(name, "consul").version for name in ("consul", "mesh-probe")]]))
"""
IMMUTABLE = ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates")


@dataclass(frozen=True)
class Rendered:
    """A release's values for each chart, and the workloads that its own charts create with them."""

    release: Release
    values: dict[str, Values]
    workloads: dict[str, Manifest]


def render_workloads(chart: Path, values: Values) -> dict[str, Manifest]:
    """Return the specs of a chart's Deployments and StatefulSets by name."""
    command = [find_lab_tool("helm"), "template", chart.name, chart, "--namespace", rendering.NAMESPACE, "-f", "-"]
    done = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    manifests = filter(None, yaml.safe_load_all(done.stdout))
    return {m["metadata"]["name"]: m["spec"] for m in manifests if m["kind"] in {"Deployment", "StatefulSet"}}


@pytest.fixture(scope="module", params=COMMITS, ids=lambda commit: commit[:8])
def released(request, tmp_path_factory) -> Rendered:
    release = extract(request.param, tmp_path_factory.mktemp("release"))
    values = json.loads(release.python(PRINT_VALUES))
    workloads = {}
    for name in ("consul", "mesh-probe"):
        workloads |= render_workloads(release.folder / "charts" / name, values[name])
    return Rendered(release=release, values=values, workloads=workloads)


@pytest.fixture(scope="module")
def current() -> dict[str, Manifest]:
    workloads = {}
    for name in ("consul", "mesh-probe"):
        workloads |= render_workloads(rendering.CHARTS / name, rendering.meshkit_values(name, 1))
    return workloads


def test_upgrade_changes_no_immutable_field(released, current):
    """Kubernetes would refuse the upgrade, for example if a selector contained the chart's version."""
    assert current.keys() >= released.workloads.keys() >= {"consul-server", "consul-mesh-gateway"}
    for name, spec in released.workloads.items():
        assert {key: current[name].get(key) for key in IMMUTABLE} == {key: spec.get(key) for key in IMMUTABLE}, name


def test_next_version_alone_restarts_no_server_or_gateway(tmp_path, current):
    chart = Path(shutil.copytree(rendering.CHARTS / "consul", tmp_path / "consul"))
    description = yaml.safe_load((chart / "Chart.yaml").read_text())
    (chart / "Chart.yaml").write_text(yaml.safe_dump(description | {"version": "99.0.0"}))

    workloads = render_workloads(chart, rendering.meshkit_values("consul", 1))

    assert workloads == {name: current[name] for name in ("consul-server", "consul-mesh-gateway")}


def test_light_chart_accepts_values_of_release(released, current):
    """An earlier meshkit installs this chart if its federation names the chart by a path."""
    workloads = render_workloads(rendering.CHARTS / "consul", released.values["consul"])

    assert workloads.keys() == {name for name in current if name.startswith("consul-")}


def test_release_replaces_current_charts_with_its_own(released):
    """The release runs with its own fake clusters."""
    own = yaml.safe_load((released.release.folder / "charts/consul/Chart.yaml").read_text())["version"]

    printed = released.release.python(FEDERATE_AFTER_LATER_VERSION, str(rendering.CHARTS))

    assert json.loads(printed) == [[__version__] * 2, [own] * 2]
