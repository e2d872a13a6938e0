"""Run the guide's etcd in three clusters, and write to it from each cluster during failures.

With ``pytest -rP``, each test prints the longest time between two acknowledged writes of a client.
"""

import base64
import json
import re
import sys
import time
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest
from expose import apps, databases, etcd_program
from federation.mesh import wait_for
from lab_clusters import pod

from meshkit.lab import lab_images

pytestmark = [pytest.mark.lab, pytest.mark.slow]
SPACE = "data"
WRITES = 100
"""The number of writes that show that a client continues."""


class Etcd:
    """A member and the pod ``writer`` in each cluster."""

    def __init__(self, lab, names):
        self.lab = lab
        self.names = names

    def install(self):
        self.lab.meshkit("lab", "load", str(apps.build_image()), *(f"--cluster={name}" for name in self.names))
        example = re.sub("image: .*", f"image: {apps.IMAGE}", (databases.GUIDES / "examples/etcd.yaml").read_text())
        folder = self.lab.state.with_name("pasted")
        folder.mkdir(exist_ok=True)
        (folder / "etcd.yaml").write_text(databases.rename(example, *self.names))
        databases.run_block(self.lab, databases.START_ETCD, *self.names)
        program = Path(etcd_program.__file__).read_text()
        for name in self.names:  # each client starts with a member in another cluster
            hosts = [f"etcd-{each}-0.etcd-{each}" for each in sorted(self.names, key=name.__eq__)]
            container = {"image": lab_images.PYTHON, "command": ["python3", "-c", program, name, *hosts]}
            self.lab.apply(name, SPACE, pod("writer", "", container=container))

    def kubectl(self, name, *arguments, check=True):
        return self.lab.kubectl(name, "-n", SPACE, *arguments, check=check)

    def call(self, name, path, **body):
        curl = ("curl", "-sm20", f"localhost:2379/v3/{path}", "-d", json.dumps(body))
        return json.loads(self.kubectl(name, "exec", f"etcd-{name}-0", "--", *curl, check=False) or "{}")

    def find_leader(self):
        found = {name: self.call(name, "maintenance/status") for name in self.names}
        return next(
            (name for name, each in found.items() if each and each.get("leader") == each["header"]["member_id"]), ""
        )

    def elect(self, name):
        target = self.call(name, "maintenance/status")["header"]["member_id"]

        def is_elected():
            if (leader := self.find_leader()) not in ("", name):
                self.call(leader, "maintenance/transfer-leadership", targetID=target)
            return leader == name

        wait_for(is_elected, f"the leader in {name}")

    def read_writes(self, name):
        """Return the times of a client's acknowledged writes, by key."""
        lines = self.kubectl(name, "logs", "writer").splitlines()
        return {key: float(at) for at, key in map(str.split, lines)}

    def read_keys(self, name):
        """Return the keys in a member's own store."""
        found = self.call(name, "kv/range", key="AA==", range_end="AA==", serializable=True)
        return {base64.b64decode(each["value"]).decode() for each in found.get("kvs", ())}

    def wait_for_writes(self, names):
        for name, count in [(name, len(self.read_writes(name))) for name in names]:
            wait_for(lambda n=name, c=count: len(self.read_writes(n)) > c + WRITES, f"writes from {name}")

    @contextmanager
    def observe(self, names=()):
        """Afterwards, all clients must write, and all members must have all acknowledged keys."""
        self.wait_for_writes(self.names)
        began = time.time() - 1
        yield
        self.wait_for_writes(self.names)
        writes = {name: self.read_writes(name) for name in self.names}
        acknowledged = {key for each in writes.values() for key in each}
        for name in self.names:
            wait_for(lambda name=name: acknowledged <= self.read_keys(name), f"all acknowledged keys in {name}")
        for name in names or self.names:
            pause = max(later - earlier for earlier, later in pairwise(writes[name].values()) if later > began)
            sys.stdout.write(f"{name}: longest pause {pause:.1f} s, none of {len(acknowledged)} keys lost\n")

    @contextmanager
    def cut(self, name, *others):
        try:
            for other in others:
                self.lab.meshkit("lab", "cut", name, other)
            yield
        finally:
            for other in others:
                self.lab.meshkit("lab", "heal", name, other)


@pytest.fixture(scope="module")
def etcd(unfederated, third):
    unfederated.federate(third)
    made = Etcd(unfederated.lab, (*unfederated.names, third))
    try:
        made.install()
        yield made
    finally:
        unfederated.destroy()
        for name in unfederated.names:
            made.lab.kubectl(name, "delete", "namespace", SPACE, "--ignore-not-found")


def test_cut_link_loses_no_write(etcd):
    primary, second, _ = etcd.names
    etcd.elect(second)
    with etcd.observe(), etcd.cut(primary, second):
        etcd.wait_for_writes(etcd.names)


def test_restarts_of_proxies_and_gateways_lose_no_write(etcd):
    with etcd.observe():
        for namespace, deployment in ((SPACE, "meshkit-proxy"), ("consul", "consul-mesh-gateway")):
            for action in ("restart", "status"):
                for name in etcd.names:
                    etcd.lab.kubectl(name, "-n", namespace, "rollout", action, f"deployment/{deployment}")
        for name in etcd.names:
            wait_for(lambda n=name: "Terminating" not in etcd.lab.kubectl(n, "get", "pods", "-A"), "the old pods' end")


def test_rotation_loses_no_write(etcd):
    with etcd.observe():
        etcd.lab.meshkit("rotate", "gossip-key", "certificates", "ca", "tokens", "mesh-ca", "--yes")


@pytest.mark.parametrize("lost", [2, 0], ids=["secondary", "primary"])
def test_writes_continue_without_leaders_cluster(etcd, lost):
    """The cluster loses all links, and then its member crashes."""
    name = etcd.names[lost]
    others = [each for each in etcd.names if each != name]
    etcd.elect(name)
    with etcd.observe(others), etcd.cut(name, *others):
        etcd.wait_for_writes(others)
        etcd.kubectl(name, "delete", "pod", f"etcd-{name}-0", "--grace-period=1", "--wait=false")
        for _ in range(6):  # longer than Consul needs to notice the loss
            etcd.wait_for_writes(others)
        assert etcd.find_leader() in others
