"""Install meshkit as the README says, run the commands in the docs' ``console`` blocks, and compare their outputs.

All pages share the README's session. The commands run with the names of the lab's clusters.
"""

from __future__ import annotations

import os
import re
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

import pytest
import transcripts
from federation.mesh import Mesh
from lab_clusters import LONGEST_S
from transcripts import Step

from meshkit.lab import toolchain, topology

pytestmark = pytest.mark.lab

ROOT = Path(__file__).parents[1]
SHOWN_NAMES = ("aks", "eks")
OFFLINE = {
    "PYTHONPATH": sysconfig.get_path("purelib"),
    "PIP_NO_INDEX": "1",
    "PIP_NO_DEPS": "1",
    "PIP_IGNORE_INSTALLED": "1",
    "PIP_NO_BUILD_ISOLATION": "0",  # pip inverts this variable
}
"""Settings with which pip builds meshkit without a registry. The dependencies are those of the tests."""


def read(page: str) -> list[Step]:
    steps = transcripts.parse(page, (ROOT / page).read_text(encoding="utf-8"))
    assert steps, f"{page} shows no output"
    return steps


def split(steps: list[Step], command: str) -> tuple[list[Step], list[Step]]:
    """Return the steps before a command, and the remaining steps."""
    index = [step.command for step in steps].index(command)
    return steps[:index], steps[index:]


README_HEALTHY, README_BROKEN = split(read("README.md"), "meshkit lab cut aks eks")
FEDERATE = README_HEALTHY[0].command
SAMPLE_APPLICATION, FIRST_STEPS = split(read("docs/getting-started.md"), FEDERATE)
DRY_RUN, FEDERATE_GUIDE = split(read("docs/guides/federate.md"), FEDERATE)

WITHOUT_MESH = [*SAMPLE_APPLICATION, *read("docs/guides/trace.md"), *DRY_RUN]
WITH_MESH = [*FIRST_STEPS, *FEDERATE_GUIDE, *read("docs/guides/expose.md"), *read("docs/guides/probes.md")]
"""Steps that continue the README's session. If the README has the same command, they reuse its output."""

STEPS = [*WITHOUT_MESH, *README_HEALTHY, *WITH_MESH, *README_BROKEN]


@pytest.fixture(scope="module")
def shell(unfederated: Mesh, tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Run the README's installation in a new home directory, and return the environment of the user's shell."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    (installation,) = (block for block in blocks if "pip install" in block)
    folders = (Path(sys.executable).parent, toolchain.tool("kubectl").parent, os.environ["PATH"])
    environment = unfederated.lab.environment | OFFLINE
    environment["HOME"] = str(tmp_path_factory.mktemp("home"))
    environment["MESHKIT_CACHE_DIR"] = str(topology.cache_folder())
    environment["PATH"] = os.pathsep.join(map(str, folders))
    code, output = transcripts.run_in_terminal(f"{installation}printenv PATH", ROOT, environment, LONGEST_S)
    assert code == 0, output
    return environment | {"PATH": output.splitlines()[-1]}


@pytest.fixture(scope="module")
def outputs(unfederated: Mesh, shell: dict[str, str]) -> Iterator[dict[Step, str]]:
    """Run all steps, and return their real outputs. Stop at an unexpected exit code."""
    lab = unfederated.lab
    real_names = dict(zip(SHOWN_NAMES, lab.names, strict=True))
    shown_names = dict(zip(lab.names, SHOWN_NAMES, strict=True))
    in_readme = {step.command: step for step in README_HEALTHY}
    found: dict[Step, str] = {}

    def run(step: Step) -> str:
        code, output = transcripts.run_in_terminal(transcripts.rename(step.command, real_names), ROOT, shell, LONGEST_S)
        assert code == step.exit_code, f"{step}: {step.command} exited with {code}:\n{output}"
        return transcripts.rename(output, shown_names)

    try:
        for step in STEPS:
            is_repeated = step in WITH_MESH and step.command in in_readme
            found[step] = found[in_readme[step.command]] if is_repeated else run(step)
        yield found
    finally:
        lab.meshkit("lab", "heal", *lab.names)
        unfederated.destroy()  # removes the proxies from namespace shop
        for name in lab.names:
            lab.kubectl(name, "delete", "namespace", "shop", "--ignore-not-found", "--wait=false")
        for name in lab.names:
            lab.kubectl(name, "delete", "namespace", "shop", "--ignore-not-found")


def test_installation_puts_meshkit_on_path(shell):
    found = transcripts.run_in_terminal("command -v meshkit", ROOT, shell, LONGEST_S)
    assert found == (0, f"{shell['HOME']}/meshkit/bin/meshkit\n")


@pytest.mark.parametrize("step", STEPS, ids=str)
def test_page_shows_real_output(step, outputs):
    differences = transcripts.compare(step.output, outputs[step])
    assert not differences, f"{step}: {step.command}\n{differences}\n\nThe real output is:\n{outputs[step]}"
