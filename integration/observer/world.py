"""Set up two teams and both roles, with the commands of the guide."""

import re
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import roles
from exports.teams import create_export
from federation.mesh import wait_for
from lab_clusters import Lab, service, web

from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.backends.observer_client import ObserverClient
from meshkit.lab import toolchain

GUIDE = (Path(__file__).parents[2] / "docs/guides/on-call.md").read_text()
_, BIND_ON_CALL, BIND_TEAM = re.findall(r"(?s)```sh\n(.*?)```", GUIDE.partition("\n## Grant the roles\n")[2])
TEAMS = ("shop", "bank")


@dataclass(frozen=True)
class World:
    """Each team exports ``api`` from the far cluster. The team of ``shop`` also exposes ``web``."""

    admin: Lab
    on_call: Lab
    team: Lab

    @property
    def near(self):
        return self.admin.names[0]

    @property
    def far(self):
        return self.admin.names[1]

    def open_kube(self, role):
        return KubeClient(self.near, str(getattr(self, role).kubeconfig))

    def open_observer(self, role):
        kube = self.open_kube(role)
        return ObserverClient(lambda: kube, SystemClock())

    def find_pod(self, namespace, prefix):
        pods = self.open_kube("admin").list_metadata("Pod", namespace)
        return next(pod["name"] for pod in pods if pod["name"].startswith(prefix) and "deletionTimestamp" not in pod)

    def call_export(self, namespace):
        """Call a path that contains the team's name. Return whether the application answers."""
        url = f"http://api.{namespace}.svc.clusterset.local/orders-of-{namespace}"
        command = ("exec", "web", "--", "sh", "-c", f"curl -sSi -m 3 {url} 2>&1")
        return "404" in self.admin.kubectl(self.near, "-n", namespace, *command, check=False)


def log_in(lab, folder):
    return World(lab, roles.log_in(lab, "on-call", folder), roles.log_in(lab, "team-shop", folder))


def add_teams(world):
    lab = world.admin
    exported = service("api", "ClusterIP", 80)
    exported["spec"]["ports"][0]["appProtocol"] = "http"
    for name in lab.names:
        for namespace in TEAMS:
            lab.kubectl(name, "create", "namespace", namespace)
            lab.kubectl(name, "-n", namespace, "wait", "--for=create", "serviceaccount/default")
            lab.apply(name, namespace, web())
        script = BIND_ON_CALL + BIND_TEAM + BIND_TEAM.replace("shop", "bank")
        script = script.replace("kubectl", f"{toolchain.tool('kubectl')} --context {name}")
        subprocess.run(["/bin/sh", "-ec", script], env=lab.environment, check=True)
    for namespace in TEAMS:
        lab.apply(world.far, namespace, service("web", "ClusterIP", 80), exported, create_export("api"))
    lab.meshkit("expose", f"{world.far}/shop/web", "--to", world.near, "--protocol", "http")
    wait_for(lambda: all(map(world.call_export, TEAMS)), "the answers of both exports")


@contextmanager
def install(lab, folder):
    world = log_in(lab, folder)
    try:
        lab.meshkit("federate", "--observer", "--service-exports")
        add_teams(world)
        yield world
    finally:
        lab.meshkit("expose", "delete", "shop/web", "--yes", check=False)
        for name in lab.names:
            lab.kubectl(name, "delete", "namespace", *TEAMS, "--ignore-not-found")
            lab.kubectl(name, "delete", "clusterrolebinding", "on-call", "--ignore-not-found")
        lab.meshkit("federate", "--no-observer", "--no-service-exports", "--yes")
