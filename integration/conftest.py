"""Start the lab clusters that integration tests share, and remove the clusters at the end.

Each pytest worker has its own clusters, whose names don't conflict with a user's clusters. If a test run is killed, the
next run removes the clusters of the killed run.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import conda_programs
import pytest
from bystander import watch
from federation.mesh import Mesh
from lab_clusters import PAIR, STRICT, THIRD, Lab

from meshkit.base.errors import MeshkitError
from meshkit.lab import toolchain


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Sort the modules so that pytest workers rarely re-create the shared federation, and finish at the same time.

    The order is: modules with a federation of their own and slow modules without one, modules that share the
    federation, modules with the mark ``destroys_federation``, and all other modules.
    """

    def find_users(fixture: str) -> set[Path]:
        return {item.path for item in items if fixture in getattr(item, "fixturenames", ())}

    owning = find_users("unfederated")
    sharing = find_users("federated")

    def rank(item: pytest.Item) -> tuple[int, bool]:
        marks = {mark.name for mark in (item.getparent(pytest.Module) or item).own_markers}
        if "destroys_federation" in marks:
            group = 2
        elif item.path in owning:
            group = 0
        elif item.path in sharing:
            group = 1
        else:
            group = 0 if "slow" in marks else 3
        return group, "slow" not in marks

    items.sort(key=rank)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add logs from Consul's namespace to a failed test's report, because the fixtures remove the clusters."""
    report = yield
    fixtures = getattr(item, "funcargs", None) or {}
    lab = fixtures.get("lab") or fixtures.get("zoned") or fixtures.get("official")
    if report.failed and isinstance(lab, Lab):
        report.sections += [(f"last log lines in {name}", Mesh(lab).read_logs(name)) for name in lab.names]
    return report


@pytest.fixture(scope="session")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Start two clusters with firewalls and a one-way delay of 35 ms."""
    folder = tmp_path_factory.mktemp("lab")
    made = Lab(PAIR, folder / "kubeconfig", folder / "state")
    for name in (*PAIR, THIRD):
        made.meshkit("lab", "down", name, check=False)
    try:
        made.meshkit("lab", "up", *PAIR, *STRICT)
        yield made
    finally:  # also after Ctrl-C during the start
        made.meshkit("lab", "down", *PAIR)


@pytest.fixture(scope="module")
def federated(lab: Lab, request: pytest.FixtureRequest) -> Mesh:
    """Return both clusters as a healthy federation, which modules share. Tests that change it must restore it.

    In a module that also uses ``unfederated``, the federation is new, and ends with the module.
    """
    if "unfederated" in request.fixturenames:
        request.getfixturevalue("unfederated")  # pytest might start that fixture later
    lab.add_released_images()
    mesh = Mesh(lab)
    mesh.federate()
    return mesh


@pytest.fixture(scope="module")
def unfederated(lab: Lab) -> Iterator[Mesh]:
    """Destroy the shared federation and return both clusters. Afterwards, destroy the module's own federation."""
    lab.add_released_images()
    mesh = Mesh(lab)
    mesh.destroy()
    yield mesh
    mesh.destroy()


@pytest.fixture(scope="module")
def third(lab: Lab) -> Iterator[str]:
    """Start a third cluster and return its name."""
    lab.meshkit("lab", "up", THIRD, *STRICT)
    yield THIRD
    lab.meshkit("lab", "down", THIRD, check=False)  # a test may have lost it


@pytest.fixture(scope="module")
def bystander(lab: Lab) -> Iterator[None]:
    """Let other workloads use both clusters during a module. Fail at its end if one of their attempts failed."""
    with watch(lab, lab.names):
        yield


@pytest.fixture
def namespace(lab: Lab) -> Iterator[Callable[[str], str]]:
    """Return a function that creates a namespace for the test in a cluster.

    After the test, Kubernetes deletes the namespace in the background.
    """
    name = f"t-{uuid.uuid4().hex[:8]}"
    used: list[str] = []

    def make(context: str) -> str:
        lab.kubectl(context, "create", "namespace", name)
        used.append(context)
        return name

    yield make
    for context in used:
        lab.kubectl(context, "delete", "namespace", name, "--wait=false")


@pytest.fixture(params=["helm3", "helm4"])
def each_helm(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Put each major version of Helm on PATH, and return its path. Only outside CI may Helm 4 be missing."""
    if request.param == "helm3":
        path = toolchain.tool("helm")
    else:
        packages = Path(__file__).with_name("helm4.txt")
        folder = conda_programs.get_folder("helm", packages)
        try:
            conda_programs.install("Helm 4", packages, folder / "complete")
        except MeshkitError as error:
            (pytest.fail if os.environ.get("CI") else pytest.skip)(error.message)
        path = folder / "bin" / "helm"
    monkeypatch.setenv("PATH", str(path.parent), prepend=os.pathsep)
    return str(path)
