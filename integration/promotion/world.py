"""Run applications in a federation whose primary changes, and verify the federation afterwards."""

import json
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import permutations

from exports.teams import create_export, get_host
from expose.apps import CALLING, NGINX, SERVING, build_image, create_pod
from federation.mesh import SERVER, Mesh, wait_for, writes
from probes.seen import results, wait_for_probes
from promotion.client_program import CONSUL
from promotion.clients import Clients, Route, apply
from unattended.world import PORTS

from meshkit.base.errors import DeadlineError
from meshkit.base.model.exposure import SHARED_NAMESPACE, Place
from meshkit.clusters.concurrent_calls import call_each
from meshkit.services.expose.planning.site_configs import get_identity

HTTP, TCP = (each["port"] for each in PORTS)
EXPORTED = "exported"
PROBES = "probes: [{name: sidecars, layers: [mesh], every: 2s, timeout: 1900ms}]"


class World:
    """A federation with its applications. Each cluster has a Service with its own name, and the Service ``servers``.

    ``run`` runs the commands that set up the applications. A test can replace it with a released version.
    """

    def __init__(self, mesh, folder):
        self.mesh = mesh
        self.lab = mesh.lab
        self.folder = folder
        self.run = mesh.meshkit
        self.clients = Clients(mesh.lab)
        self.members = []
        self.installed = []

    def install(self, *names):
        """Start the applications, and wait until they work. An intention denies one caller in the last cluster."""
        self.add_servers(*names)
        routes = [Route(name, CONSUL) for name in names]
        for index, name in enumerate(names):  # with three clusters, each direction has one of the two protocols
            routes += [create_route(name, names[index - 1], HTTP)]
            routes += [create_route(name, names[(index + 1) % len(names)], TCP)]
        target, caller = names[-2:]
        apply(self.lab, caller, CALLING)
        for name in names:
            denied = [f"--to={caller}/{CALLING}"] if name == target else []
            self.expose(name, *(f"--to={other}" for other in names if other != name), *denied)
        self.schedule_probes()
        self.clients.start(routes)
        (route,) = self.clients.start([create_route(caller, target, HTTP)], CALLING)
        self.clients.wait_until_working()
        # The last release only accepts Consul's names.
        self.run("deny", get_identity(Place(caller, CALLING)), get_identity(Place(target, SERVING)))
        self.clients.expect_denial(route)
        self.wait_for_sidecars()

    def add_servers(self, *names):
        """Start the servers of clusters that have joined the federation."""
        self.members += names
        new = [name for name in names if name not in self.installed]
        self.installed += new
        if new:
            self.lab.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in new))
            call_each(self._start_server, new)

    def use_single_proxies(self, *names):
        """Give each namespace one proxy. With two, the health checks of three clusters can fill both cores."""
        for name in names:
            apply(self.lab, name, SERVING)
            apply(self.lab, name, CALLING)
        places = [f"{name}/{namespace}" for name in names for namespace in (SERVING, CALLING, SHARED_NAMESPACE)]
        self.run("expose", "proxies", *places, "--set=replicas=1", "--yes")

    def expose(self, name, *options):
        self.run("expose", f"{name}/{SERVING}/{name}", *options)

    def export(self, source, target):
        """Export a Service of the target, and start to call it from the source."""
        apply(self.lab, target, SERVING, create_service(EXPORTED), create_export(EXPORTED))
        self.clients.start([Route(source, f"{get_host(EXPORTED, SERVING)}:{HTTP}", (target,))])
        self.clients.wait_until_working()

    def schedule_probes(self):
        file = self.folder / "probes.yaml"
        file.write_text(PROBES)
        self.run("probe", "schedule", "-f", str(file), "--yes")

    def forget(self, name):
        """Expect nothing more from a cluster, because it leaves the federation or is lost."""
        self.members.remove(name)
        self.clients.retire(name)

    def promote(self, name, *options):
        """Make a datacenter the primary, and return the command's result."""
        result = json.loads(self.mesh.meshkit("promote", name, "--yes", "-o", "json", *options).stdout)
        assert (result["dry_run"], result["changed"]) == (False, True)
        return result

    @contextmanager
    def without_failures(self):
        """Fail if a request of a client or between sidecars fails in this context, or a forbidden one succeeds."""
        before = self._count_failed_probes()
        with self.clients.without_failures():
            yield
            self.wait_for_sidecars()
        after = self._count_failed_probes()
        assert {key: count - before.get(key, 0) for key, count in after.items() if count > before.get(key, 0)} == {}

    def wait_for_sidecars(self):
        """Wait for new successful probes between the sidecars of all members."""
        if len(self.members) > 1:
            wait_for_probes(Mesh(replace(self.lab, names=tuple(self.members))), layers=["mesh"])

    def assert_settled(self, primary):
        """Verify that all members follow a primary, that they are healthy, and that they have the desired state."""
        try:
            wait_for(lambda: not self._list_errors(), "a status without errors")
        except DeadlineError as error:
            raise AssertionError(self._list_errors()) from error
        assert read_roles(self.mesh) == {name: name == primary for name in self.members}
        assert writes(json.loads(self.mesh.meshkit("federate", "--dry-run", "-o", "json").stdout)) == []

    def wait_for_dns(self):
        """Wait until each member resolves a name of each member."""

        def can_resolve(source, target):
            host = f"consul.service.{target}.consul"
            return f"Name:\t{host}" in self.mesh.execute(source, SERVER, "nslookup", host, check=False)

        for source in self.members:
            for target in self.members:
                wait_for(partial(can_resolve, source, target), f"a name of {target} in {source}")

    def remove(self):
        """Destroy the federation, and delete the applications."""
        delete = ("delete", "namespace", SERVING, CALLING, "--ignore-not-found")
        try:
            self.mesh.destroy()
        finally:
            call_each(lambda name: self.lab.kubectl(name, *delete), self.installed)

    def _list_errors(self):
        """Return what makes the status unhealthy, except the denied caller."""
        problems = self.mesh.status()["problems"]
        return [each for each in problems if each["severity"] != "warning"]

    def _start_server(self, name):
        script = NGINX % f'return 200 "{name} $request_uri";' + "; sleep 9999999"
        server = create_pod("servers", script, readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 2})
        apply(self.lab, name, SERVING, server, create_service(name), create_service("servers"))

    def _count_failed_probes(self):
        seen = results(self.mesh)
        return {
            (*ends, reason): count
            for ends in permutations(self.members, 2)
            for reason, count in seen.reasons(*ends, "mesh").items()
            if reason != "ok"
        }


@contextmanager
def open_world(mesh, folder):
    """Yield a world without applications. Afterwards, the clusters have neither applications nor a federation."""
    world = World(mesh, folder)
    try:
        yield world
    finally:
        world.remove()


def create_route(source, target, port):
    return Route(source, f"{target}:{port}", (target,))


def create_service(name):
    spec = {"selector": {"app": "servers"}, "ports": PORTS}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def read_roles(mesh):
    """Return for each datacenter whether ``meshkit status`` shows it as the primary."""
    return {each["name"]: each["primary"] for each in mesh.status()["datacenters"]}
