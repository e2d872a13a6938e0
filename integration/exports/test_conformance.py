"""Run the unchanged conformance suite of the Multi-Cluster Services API."""

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from meshkit.base.events import ignore
from meshkit.lab import lab_images, toolchain

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(3600)]

TOOL = "mcs-conformance"
MODULE = toolchain.Module(
    "conformance", {TOOL: "./suite"}, 90, flags=(*toolchain.FLAGS, "-gcflags=all=-dwarf=false -N -l")
)
IMAGES = {
    "docker.io/alpine/socat:1.7.4.4": {"socat": "socat"},
    "docker.io/nicolaka/netshoot:v0.15": {"nc": "nc.openbsd", "nslookup": "nslookup"},
}
"""The suite's images, with the programs of this machine that stand in for theirs."""

NEEDS_ROUTED_PODS = "should return the ready endpoint addresses of all the backing pods"


def build_image(name):
    files = {f"/usr/bin/{program}": Path(shutil.which(source)) for program, source in IMAGES[name].items()}
    files["/bin/sh"] = Path(shutil.which("dash"))  # busybox's shell would prefer its own nc and nslookup
    return lab_images._build(lab_images.Image(name, files, "0", command=()), ignore)


def test_suite_passes_except_for_real_pod_addresses(exporting, tmp_path):
    lab = exporting.lab
    toolchain.build(MODULE, [TOOL])
    for name in IMAGES:
        lab.meshkit("lab", "load", str(build_image(name)), *(f"--cluster={each}" for each in lab.names))
    command = [
        MODULE.folder / TOOL,
        f"-contexts={','.join(lab.names)}",
        "-ginkgo.v",
        "-ginkgo.no-color",
        "-ginkgo.seed=1",
    ]
    log = tmp_path / "suite.log"
    with log.open("w") as output:
        subprocess.run(command, cwd=tmp_path, env=lab.environment, stdout=output, stderr=output, check=False)

    report = yaml.safe_load((tmp_path / "report.yaml").read_text())
    groups = {each["name"]: each["tests"] for each in report["groups"]}
    failed = [test["desc"] for tests in groups.values() for test in tests if not test["passed"]]
    assert [NEEDS_ROUTED_PODS in each for each in failed] == [True], log.read_text()[-8000:]
    assert {name: len(tests) for name, tests in groups.items()} == {"Required": 15, "Optional": 13}
