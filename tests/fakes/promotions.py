"""Run promotions in three fake clusters, and check what they leave."""

import json
import shutil
from contextlib import contextmanager

import pytest

from fakes.faults import Killed
from fakes.kubeconfig import write_kubeconfig
from fakes.proxies import FakeProxies
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import TOKENS
from meshkit.mesh.federation import mesh_manifests, shared_state

NAMES = ("aks", "eks", "gke")
PARTS = 4
"""The number of tests that share the kills at each write of one command."""


class Team:
    """The operators of a federation of NAMES. Commands use the state directory of the current machine."""

    def __init__(self, world, meshkit, monkeypatch, folder):
        self.world = world
        self.meshkit = meshkit
        self.folder = folder
        self._monkeypatch = monkeypatch
        monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse battery")
        self.use("first")
        world.add_cluster("gke")
        write_kubeconfig(world, folder)
        monkeypatch.setenv("KUBECONFIG", str(folder / "kubeconfig"))
        self.run(f"federate {' '.join(NAMES)} --chart light")
        FakeProxies(world)
        for cluster in world.clusters.values():
            cluster.loopback.common["/certs"] = '{"certificates": []}'

    def use(self, machine):
        self._monkeypatch.setenv("MESHKIT_STATE_DIR", str(self.folder / machine))

    def copy_state(self, machine):
        """Give another machine today's state of the first one."""
        shutil.copytree(self.folder / "first", self.folder / machine)

    def run(self, line):
        result = self.meshkit(*line.split())
        assert result.code == 0, result.out + result.err
        return result

    def fail(self, line):
        """Return the error output of a command that must fail."""
        result = self.meshkit(*line.split())
        assert result.code != 0, result.out + result.err
        return result.err

    def kill(self, line, killer):
        with self.watching(killer), pytest.raises(Killed):
            self.meshkit(*line.split())

    @contextmanager
    def watching(self, killer):
        """Let a killer count the writes to the clusters, to Consul and to the state directory."""
        create = self.world.context

        def create_watched(*, state, **options):
            state._folder = killer.wrap(state._folder)
            return create(killer=killer, state=state, **options)

        with self._monkeypatch.context() as patch:
            patch.setattr(self.world, "context", create_watched)
            yield

    def stop_before(self, line, module, function):
        """Kill a command when it calls a function."""

        def stop(*_):
            raise Killed

        with self._monkeypatch.context() as patch, pytest.raises(Killed):  # noqa: PT012 - the patch ends with the block
            patch.setattr(module, function, stop)
            self.meshkit(*line.split())

    def lose(self, name):
        self.world.clusters[name].faults.unreachable = True
        for other in NAMES:
            self.world.wan.cut(name, other)

    def bring_back(self, name):
        self.world.clusters[name].faults.unreachable = False
        for other in NAMES:
            self.world.wan.heal(name, other)

    def list_problems(self):
        """Return the fix of each problem in the status by its code."""
        return {each["code"]: each["fix"] for each in json.loads(self.meshkit("status", "-o", "json").out)["problems"]}

    def read_clusters(self, names=NAMES):
        """Return all objects, except the Lease that a refused command may have written."""
        return {name: self.world.clusters[name].everything() for name in names}

    def check_bootstrap(self, names):
        """Check that no datacenter offers a management token to anyone."""
        wan = self.world.wan
        assert [name for name in names if wan.primary(name) == name and not wan.store(name).is_bootstrap_closed] == []

    def check_primary(self, primary, names=NAMES):
        """Check that the federation looks as if it had always had this primary."""
        wan = self.world.wan
        state = self.world.state
        federation = state.identity().federation
        assert (federation.primary.name, federation.promotion, tuple(federation.contexts)) == (primary, None, names)
        assert (state.secrets().upcoming, state.secrets().retired) == ({}, {})
        self.check_bootstrap(names)
        assert wan.store(primary).mesh_ca.has_root_key()
        for name in names:
            cluster = self.world.clusters[name]
            store = wan.store(name)
            assert wan.primary(name) == primary
            assert "PrivateKey" not in store.mesh_ca.settings["Config"]
            admins = [
                secret for secret, token in store.tokens.items() if {"Name": "global-management"} in token["Policies"]
            ]
            assert admins == [state.secrets().tokens["bootstrap"].reveal()]
            assert ("secrets.json" in shared_state.read(cluster, "consul").files) == (name == primary)
            assert bool(cluster.held(Ref("Secret", TOKENS["bootstrap"], "consul"))) == (name == primary)
            assert bool(cluster.held(Ref("Secret", TOKENS["replication"], "consul"))) == (name != primary)
            assert bool(cluster.held(Ref("Lease", mesh_manifests.LEASE, "consul"))) == (name == primary)
        plan = self.run("federate --dry-run").out
        assert "nothing to change" in plan, plan
