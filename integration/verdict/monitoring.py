"""Run a real Prometheus with the shipped rules in the namespace ``monitoring`` of a cluster.

Debian's Prometheus can't discover pods. So the test lists the pods with scrape annotations in a file.
"""

import json
import shutil
import threading
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

from expose.apps import RESTRICTED
from lab_clusters import pod

from charts.rendering import find, meshkit_values, render, with_value
from meshkit.base.events import ignore
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import lab_images

IMAGE = "meshkit.local/prometheus:1"
NAMESPACE = "monitoring"
PORT = 9090
WAITING_S = 4
"""The rules' waiting time in the copy that the label ``rules=quick`` marks. The other copy has the default."""

TARGETS = "/tmp/targets.json"  # noqa: S108 - in the pod
SCRIPT = f"""echo [] > {TARGETS}
exec prometheus --config.file=/config/prometheus.yaml --storage.tsdb.path=/tmp/data --web.listen-address=:{PORT}"""
CONFIG = {
    "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
    "rule_files": ["rules.yaml"],
    "scrape_configs": [{"job_name": "pods", "file_sd_configs": [{"files": [TARGETS]}]}],
}


class Monitoring:
    """The Prometheus of one cluster."""

    def __init__(self, shop, datacenter):
        self._shop = shop
        self._datacenter = datacenter
        self._kube = KubeClient(shop.get_context(datacenter), str(shop.lab.kubeconfig))
        self._targets = []

    def install(self):
        program = {"/usr/bin/prometheus": Path(shutil.which("prometheus"))}
        image = lab_images._build(lab_images.Image(IMAGE, program, "100", ("/bin/sh",)), ignore)
        self._shop.lab.meshkit("lab", "load", str(image), f"--cluster={self._shop.get_context(self._datacenter)}")
        groups = [
            *self._render_rules("quick", {"down": f"{WAITING_S}s", "window": "20s"}),
            *self._render_rules("default"),
        ]
        data = {"prometheus.yaml": json.dumps(CONFIG), "rules.yaml": json.dumps({"groups": groups})}
        config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "config"}, "data": data}
        container = {
            "image": IMAGE,
            "securityContext": RESTRICTED,
            "volumeMounts": [{"name": "config", "mountPath": "/config"}],
            "readinessProbe": {"httpGet": {"path": "/-/ready", "port": PORT}, "periodSeconds": 1, "timeoutSeconds": 10},
        }
        volumes = [{"name": "config", "configMap": {"name": "config"}}]
        self._shop.apply(
            self._datacenter, NAMESPACE, config, pod("prometheus", SCRIPT, container=container, volumes=volumes)
        )

    @contextmanager
    def discovering(self):
        """Keep the targets up to date, as the usual scrape configuration for annotated pods does."""
        ended = threading.Event()

        def repeat():
            while not ended.wait(2):
                self._discover()

        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield self
        finally:
            ended.set()
            thread.join()

    def _discover(self):
        targets = sorted(
            f"{each['status']['podIP']}:{annotations['prometheus.io/port']}"
            for each in self._kube.list("Pod", "", fields="status.phase=Running")
            if (annotations := each["metadata"].get("annotations", {})).get("prometheus.io/scrape") == "true"
        )
        if targets != self._targets:
            script = f"echo '{json.dumps([{'targets': targets}])}' > /tmp/new && mv /tmp/new {TARGETS}"
            assert not self._shop.run(script, NAMESPACE, "prometheus", self._datacenter)
            self._targets = targets

    def list_alerts(self, rules):
        """Return the pending and firing alerts of one copy of the rules."""
        return [each for each in self._get("alerts")["alerts"] if each["labels"]["rules"] == rules]

    def query(self, expression):
        """Return the labels of an instant query's results."""
        return [each["metric"] for each in self._get(f"query?query={quote(expression)}")["result"]]

    def _get(self, path):
        status, body = self._kube.pod_get("prometheus", NAMESPACE, PORT, f"/api/v1/{path}")
        assert status == 200, body
        return json.loads(body)["data"]

    def _render_rules(self, name, thresholds=None):
        values = with_value(meshkit_values("mesh-probe"), "datacenter", self._datacenter)
        values = with_value(values, "monitoring.prometheusRule.enabled", value=True)
        values = with_value(values, "monitoring.thresholds", thresholds or {})
        for group in find(render("mesh-probe", values), "PrometheusRule", "mesh-probe")["spec"]["groups"]:
            rules = [rule | {"labels": rule["labels"] | {"rules": name}} for rule in group["rules"]]
            yield {"name": f"{group['name']} {name}", "rules": rules}
