"""Fill the volume of a real Consul server, and read its log and its free space as the checks do."""

import subprocess
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest
from datapath.access.servers import Consul, wait_for

from linux_only import require_root
from meshkit.base.errors import ForbiddenError
from meshkit.base.model.federation_state import FullVolume
from meshkit.base.pod.log import StatusError
from meshkit.mesh.federation import slow_observations

pytestmark = pytest.mark.lab  # for its Consul
POD = {
    "metadata": {"name": "server"},
    "spec": {"volumes": [{"name": "config"}, {"persistentVolumeClaim": {"claimName": "data"}}]},
    "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
}


class Cluster:
    """Presents a local server as a pod. ``age_s`` is the age of all lines in its log."""

    def __init__(self, folder, *, age_s=0, may_exec=False):
        self.folder = folder
        self.age_s = age_s
        self.may_exec = may_exec

    def list(self, *_, **__):
        return [POD]

    def history(self, _pod, _namespace, _container, since_s):
        return (self.folder / "consul.log").read_text() if self.age_s < since_s else ""

    @contextmanager
    def exec(self, _pod, _namespace, _container, command):
        if not self.may_exec:
            raise ForbiddenError("permission denied")
        output = subprocess.check_output([*command[:-1], self.folder / "data"])
        yield SimpleNamespace(lines=lambda *_: output.splitlines())


@pytest.fixture
def server(tmp_path):
    require_root("mounting a tmpfs")
    consul = Consul(tmp_path / "server", "aks")
    data = consul.folder / "data"
    data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", data], check=True)
    with ExitStack() as stack:
        stack.callback(subprocess.run, ["umount", data], check=True)
        stack.enter_context(consul).wait_for_ca()
        yield consul


def test_full_volume_is_reported_until_it_has_room(server):
    def find(**options):
        return slow_observations.find_full_volumes(Cluster(server.folder, **options), "consul")

    def write():
        return server.request("PUT", "/v1/kv/large", "x" * 400_000)

    assert find() == ()
    filler = server.folder / "data" / "filler"
    with pytest.raises(OSError, match="No space"):
        filler.write_bytes(bytes(16 << 20))
    with pytest.raises(StatusError):
        write()
    wait_for(find, "the error in the log")
    assert find() == find(age_s=120, may_exec=True) == (FullVolume("server", "data"),)

    filler.unlink()
    wait_for(write, "a successful write")
    assert find(age_s=120, may_exec=True) == ()
    assert find(age_s=120) == (FullVolume("server", "data", is_certain=False),)
    assert find(age_s=1000) == ()
