"""Start the pods that the tests of traces without a federation share."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path

import pytest
from plain import application, real_servers
from plain.world import SPACE, THERE, World, wait

from fakes.servers import CertificateFiles


@pytest.fixture(scope="module")
def shared(lab, tmp_path_factory):
    """Create a namespace with Pod Security ``restricted`` in both clusters."""
    world = World(lab, tmp_path_factory.mktemp("plain"))
    authority, files = CertificateFiles(world.folder), [Path(application.__file__)]
    for name, days in {"good": 90, "expired": -1, "expiring": 1}.items():
        files += authority.issue(name, ends_in=timedelta(days), address=world.nodes[THERE].address)
    with ExitStack() as stack:
        for at in lab.names:
            wait(
                lambda at=at: not lab.kubectl(at, "get", "namespace", SPACE, "--ignore-not-found"), "the old namespace"
            )
            world.create("v1", "Namespace", SPACE, at, {"pod-security.kubernetes.io/enforce": "restricted"})
            stack.callback(lab.kubectl, at, "delete", "namespace", SPACE, "--wait=false")
            world.create("v1", "Secret", "files", at, stringData={file.name: file.read_text() for file in files})
            wait(lambda at=at: world.get("ServiceAccount", "default", at), "the service account")
            world.server("server", at)
        world.pod("client")
        yield world


@pytest.fixture
def w(shared):
    shared.source, shared.user = "client", shared.lab
    with ExitStack() as shared.undo:
        yield shared


@pytest.fixture
def real_programs(w):
    """Let pods run the programs of this machine."""
    w.allow_privileges()
    real_servers.create_files(w)
