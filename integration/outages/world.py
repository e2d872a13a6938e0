"""Run a web server, a webhook's receiver and scheduled probes in lab clusters."""

import json
import time
from contextlib import contextmanager
from pathlib import Path

from expose.apps import RESTRICTED, Store
from federation.mesh import NAMESPACE, wait_for
from lab_clusters import pod
from tracing.processes import program_at

from meshkit import Fleet
from meshkit.base.errors import DeadlineError
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.lab import cluster_registry, lab_processes

SHOP = "outages"
PORT = 8080
SANDBOX = "sleep infinity"
"""The process that lives as long as its pod."""
CANARY = "canary-in-the-url"
SCHEDULE = """\
probes:
  - {{name: clouds, layers: all, every: {every_s:g}s}}
  - {{name: web, http: {{url: "http://web.outages.svc/"}}, every: {every_s:g}s}}
  - {{name: names, dns: {{name: kube-dns.kube-system.svc.cluster.local}}, every: {every_s:g}s}}
webhook:
  url: {{secret: probe-webhook, key: url}}
  format: {form}
  resolve_after: 30s
"""


class World:
    """One or two clusters. With a ``namespace`` for the agents, there is no mesh."""

    def __init__(self, lab, namespace=NAMESPACE):
        self.lab = lab
        self.names = lab.names
        self.namespace = namespace
        self.has_mesh = namespace == NAMESPACE
        self.options = [] if self.has_mesh else [*(f"--context={name}" for name in lab.names), "-n", namespace]
        self.kube = {name: KubeClient(name, str(lab.kubeconfig)) for name in lab.names}
        self.clusters = {name: cluster_registry.find(name) for name in lab.names}

    def install(self):
        call_each(self._install_servers, self.names)

    def create_secrets(self):
        url = f"http://hook.{SHOP}.svc/{CANARY}"
        secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "probe-webhook"},
            "stringData": {"url": url},
        }
        call_each(lambda name: self.lab.apply(name, self.namespace, secret), self.names)

    def schedule(self, every_s, form="alertmanager", *, check=True, entry=""):
        file = self.lab.kubeconfig.with_name("probes.yaml")
        lines = SCHEDULE.format(every_s=every_s, form=form).splitlines(keepends=True)
        lines.insert(1, entry and f"  - {entry}\n")
        file.write_text("".join(line for line in lines if len(self.names) > 1 or "layers" not in line))
        return self.probe("schedule", "-f", str(file), "--yes", check=check)

    def probe(self, *arguments, check=True):
        return self.lab.meshkit("probe", *arguments, *self.options, check=check)

    def read_report(self, since):
        fleet = Fleet(self.lab.kubeconfig, state_dir=self.lab.state)
        period_s = time.time() - since + 60
        if self.has_mesh:
            return fleet.mesh().probe_results(since=period_s)
        return fleet.probe_results(contexts=self.names, namespace=self.namespace, since=period_s)

    def read_outages(self, since):
        return [each for each in self.read_report(since).outages if each.began >= since]

    def wait_for_outage(self, since, condition, what):
        try:
            wait_for(lambda: any(map(condition, self.read_outages(since))), what)
        except DeadlineError as error:
            error.add_note(self.probe("results", check=False).stdout)
            raise
        return next(filter(condition, self.read_outages(since)))

    def read_messages(self, name):
        return json.loads(self.kube[name].pod_get("hook", SHOP, PORT, "/messages")[1])

    def set_mode(self, name, mode, server="web"):
        assert self.kube[name].pod_get(server, SHOP, PORT, f"/mode/{mode}")[0] == 200

    def get_other(self, name):
        return self.names[name == self.names[0]]

    @contextmanager
    def filtering(self, name, namespace, selector, *rule):
        """Add an iptables rule in each of the selected pods."""
        pods = self.kube[name].list("Pod", namespace, selector=selector)
        networks = [f"--net=/proc/{program_at(SANDBOX, each['status']['podIP'])}/ns/net" for each in pods]
        assert networks, f"no pod has the labels {selector}"
        try:
            for each in networks:
                lab_processes.run("nsenter", each, "iptables", "-w", "-I", *rule)
            yield
        finally:
            for each in networks:
                lab_processes.run("nsenter", each, "iptables", "-w", "-D", *rule)

    def _install_servers(self, name):
        container = {
            "image": DEFAULT_IMAGE,
            "command": ["python3", "-c", Path(__file__).with_name("server_program.py").read_text()],
            "securityContext": RESTRICTED | {"runAsUser": 1000},
            "startupProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 3, "failureThreshold": 100},
            "resources": {"limits": {"memory": "100Mi"}},
        }
        manifests = []
        for app in ("web", "hook"):
            spec = {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": PORT, "appProtocol": "http"}]}
            manifests.append({"apiVersion": "v1", "kind": "Service", "metadata": {"name": app}, "spec": spec})
            manifests.append(pod(app, "", container=container))
        Store(self.lab, self.names[0], "".join(self.names[1:])).apply(name, SHOP, *manifests)
