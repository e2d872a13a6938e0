"""Run servers, clients, scheduled probes and a Prometheus in both datacenters of a federation."""

import json
import time
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException
from pathlib import Path

from expose.apps import NGINX, RESTRICTED, SERVING, build_image, create_pod
from federation.mesh import NAMESPACE, wait_for
from lab_clusters import pod
from unattended.calls import CallLog
from verdict.monitoring import Monitoring
from verdict.shop import Shop

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import has_condition
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.lab import cluster_registry, lab_api

UNAVAILABLE = (MeshkitError, OSError, HTTPException, AssertionError)
"""The errors of reads while a pod, a node or an API server is down. ``Lab.kubectl`` raises AssertionError."""

SIDES = ("primary", "secondary")
NAMESPACES = (NAMESPACE, SERVING)
PORTS = [
    {"name": "http", "port": 80, "targetPort": 8080, "appProtocol": "http"},
    {"name": "tcp", "port": 81, "targetPort": 8080, "appProtocol": "tcp"},
]
NEVER_EVICTED = [{"operator": "Exists"}]


class LastingMonitoring(Monitoring):
    """A Prometheus with only the default rules, which finds its targets again after outages."""

    def _discover(self):
        time.sleep(3)
        with suppress(*UNAVAILABLE, KeyError):  # after its node's restart, a running pod has no address at first
            if not self._get("targets")["activeTargets"]:  # a new container has no targets
                self._targets = []
            super()._discover()

    def _render_rules(self, name, thresholds=None):
        if name == "default":
            yield from (group | {"interval": "5s"} for group in super()._render_rules(name, thresholds))

    def read_values(self, metric):
        """Return the labels and the value of each series of a metric."""
        return [(each["metric"], float(each["value"][1])) for each in self._get(f"query?query={metric}")["result"]]


class World:
    """The federation with its applications. A side is ``primary`` or ``secondary``."""

    def __init__(self, lab):
        self.lab = lab
        self.shop = Shop(lab, *lab.names)
        self.names = dict(zip(SIDES, lab.names, strict=True))
        self.clusters = {side: cluster_registry.find(name) for side, name in self.names.items()}
        self.kube = {side: KubeClient(name, str(lab.kubeconfig)) for side, name in self.names.items()}
        self.monitors = {side: LastingMonitoring(self.shop, name) for side, name in self.names.items()}
        self.nodes = [node for cluster in self.clusters.values() for node in cluster.nodes]
        self.calls = CallLog([route for side in SIDES for route, _, _ in self._list_routes(side)], self._list_logs)

    def install(self):
        """Expose a Service of each side to the other side, and one of both sides to both."""
        self.lab.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in self.lab.names))
        call_each(self._install_applications, SIDES)
        places = {side: f"{name}/{SERVING}" for side, name in self.names.items()}
        sources = [f"{place}/servers" for place in places.values()]
        self.lab.meshkit("expose", *sources, *(f"--to={place}" for place in places.values()), "--as=nearest")
        for side in SIDES:
            self.lab.meshkit("expose", f"{places[side]}/{side}", f"--to={places[get_other(side)]}")
        self.lab.meshkit("probe", "schedule", "--yes")
        for side, monitor in self.monitors.items():
            monitor.install()
            tolerations = json.dumps([{"op": "add", "path": "/spec/tolerations/0", "value": NEVER_EVICTED[0]}])
            self.kubectl(side, "monitoring", "patch", "pod/prometheus", "--type=json", "-p", tolerations)

    @contextmanager
    def monitoring(self):
        with ExitStack() as stack:
            for monitor in self.monitors.values():
                stack.enter_context(monitor.discovering())
            yield

    def kubectl(self, side, namespace, *arguments):
        return self.shop.kubectl(self.names[side], namespace, "--request-timeout=30s", *arguments)

    def list_pods(self, side):
        """Return the pods of meshkit and the applications."""
        found = lab_api.request(self.clusters[side], "GET", "/api/v1/pods")["items"]
        return [each for each in found if each["metadata"]["namespace"] in NAMESPACES]

    def read_alerts(self, side):
        """Return the description of each firing alert by its name. Return nothing while Prometheus is down."""
        with suppress(*UNAVAILABLE):
            firing = [each for each in self.monitors[side].list_alerts("default") if each["state"] == "firing"]
            return {each["labels"]["alertname"]: each["annotations"]["description"] for each in firing}
        return {}

    def list_problems(self):
        """Return what doesn't work besides the clients' requests: pods, probes, tasks and Consul."""
        problems = set()
        for side in SIDES:
            for subject, check in (("pods", self._check_pods), ("Prometheus", self._check_metrics)):
                try:
                    problems |= {f"{side}: {text}" for text in check(side)}
                except UNAVAILABLE:
                    problems.add(f"{side}: can't read {subject}")
        return problems or {f"{side}: {text}" for side in SIDES for text in self._check_consul(side)}

    def wait_until_healthy(self):
        since = time.time()
        try:
            wait_for(lambda: not self.calls.list_failing(since) and not self.list_problems(), "a healthy federation")
        except MeshkitError as error:
            raise AssertionError([*self.calls.list_failing(), *self.list_problems()]) from error

    def _check_pods(self, side):
        for each in self.list_pods(side):
            if not has_condition(each, "Ready") or "deletionTimestamp" in each["metadata"]:
                yield f"pod {each['metadata']['name']} is not ready"

    def _check_metrics(self, side):
        monitor = self.monitors[side]
        for metric in ("probe_success", "meshkit_exposure_up"):
            values = monitor.read_values(metric)
            if not values:
                yield f"{metric} is absent"
            for labels, value in values:
                if not value:
                    yield f"{metric} is 0 for {labels.get('probe') or labels.get('exposure')}"
        for labels in monitor.query('{__name__=~"meshkit_(proxy|keeper)_task_failing"} == 1'):
            yield f"{labels['__name__']} is 1 for {labels['task']}"

    def _check_consul(self, side):
        try:
            with self.shop.connect() as context:
                consul = context.consul(self.names[side])
                consul.services(self.names[get_other(side)])
                consul.leaf(f"soak-{time.time():.0f}")  # a new name, because the server caches certificates
        except UNAVAILABLE:
            yield "Consul can't query the other datacenter, or can't sign certificates"

    def _install_applications(self, side):
        script = NGINX % f'return 200 "{self.names[side]} $request_uri";' + "; sleep 9999999"
        server = create_pod("servers", script, readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 2})
        program = Path(__file__).with_name("caller_program.py").read_text()
        container = {
            "image": DEFAULT_IMAGE,
            "command": ["python3", "-u", "-c", program, json.dumps(self._list_routes(side))],
            "securityContext": RESTRICTED | {"runAsUser": 1000},
        }
        client = pod("client", "", container=container, tolerations=NEVER_EVICTED)
        server["spec"]["tolerations"] = NEVER_EVICTED
        spec = {"selector": {"app": "servers"}, "ports": PORTS}
        services = [
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
            for name in ("servers", side)
        ]
        self.shop.apply(self.names[side], SERVING, server, client, *services)

    def _list_routes(self, side):
        """Return the name of each route from a side, its address, and the datacenters that may respond."""
        other = get_other(side)
        remote = [
            (f"{side} to {other} ({each['name']})", f"{other}:{each['port']}", [self.names[other]]) for each in PORTS
        ]
        return [*remote, (get_local_route(side), "nearest:80", self.lab.names)]

    def _list_logs(self):
        pattern = f"podlogs/{SERVING}_client_*/main/*.log*"
        return [file for node in self.nodes for file in node.folder.glob(pattern) if file.suffix not in (".gz", ".tmp")]


def get_other(side):
    return SIDES[side == SIDES[0]]


def get_local_route(side):
    return f"within {side}"
