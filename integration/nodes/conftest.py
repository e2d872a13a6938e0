"""Start a cluster with three nodes for each module of this folder."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from lab_clusters import FIRST, SECOND, STRICT, Lab

NAMES = (f"{FIRST}z", f"{SECOND}z")


@pytest.fixture(scope="module")
def zoned(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Start two clusters with firewalls and a delay of 35 ms. The first has three nodes, and the second has one."""
    folder = tmp_path_factory.mktemp("zoned")
    made = Lab(NAMES, folder / "kubeconfig", folder / "state")
    for name in NAMES:
        made.meshkit("lab", "down", name, check=False)
    try:
        made.meshkit("lab", "up", NAMES[0], "--nodes", "3")
        made.meshkit("lab", "up", *NAMES, *STRICT)
        yield made
    finally:
        for name in NAMES:
            made.meshkit("lab", "down", name, check=False)
