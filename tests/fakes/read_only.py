"""Fail a test if its code writes to a fake backend or the state directory, takes a lock, or asks a question."""

from contextlib import contextmanager

import pytest

from fakes.consul import FakeConsul
from fakes.deployer import FakeDeployer
from fakes.helm import FakeHelm
from fakes.kube import FakeCluster
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.cli import terminal
from meshkit.clusters.backends.client_protocols import Consul, Helm, Kube, is_read


def _list_writes(protocol):
    methods = [name for name in dir(protocol) if not name.startswith("_") and callable(getattr(protocol, name))]
    return [name for name in methods if not is_read(protocol, name)]


FORBIDDEN = {
    FakeCluster: _list_writes(Kube),
    FakeHelm: _list_writes(Helm),
    FakeConsul: _list_writes(Consul),
    FakeDeployer: ("upgrade", "roll_back", "uninstall"),
    PrivateFolder: ("write", "delete", "remove", "locked"),
    terminal: ("confirm", "ask"),
}


@contextmanager
def enforce(*, expected=()):
    """Record the forbidden calls and fail at the end, because the code under test could catch an exception."""
    calls = []

    def watch(method):
        def record(*arguments, **options):
            calls.append(method.__qualname__)
            return method(*arguments, **options)

        return record

    with pytest.MonkeyPatch.context() as patch:
        for owner, names in FORBIDDEN.items():
            for name in names:
                patch.setattr(owner, name, watch(getattr(owner, name)))
        yield
    if calls != list(expected):
        pytest.fail(f"the dry run called {', '.join(calls)}")
