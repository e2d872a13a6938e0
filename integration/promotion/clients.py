"""Start plain clients in lab clusters, and evaluate their requests."""

import json
import time
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import NamedTuple

from expose.apps import RESTRICTED, SERVING, Store
from federation.mesh import wait_for
from lab_clusters import pod
from promotion.client_program import CONSUL, WRONG
from unattended.calls import CallLog

from meshkit.base.errors import DeadlineError
from meshkit.base.kubernetes import MANAGED
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.lab import cluster_registry
from meshkit.mesh.consul.server_rules import SERVER_LABELS

PROGRAM = Path(__file__).with_name("client_program.py")
CLOSED = "HTTP 403"
"""Consul's response to an ACL bootstrap that is no longer allowed."""


class Route(NamedTuple):
    """A cluster, the address that it calls, and the datacenters that may respond."""

    source: str
    address: str
    targets: tuple[str, ...] = ()


class Clients:
    """The clients of all clusters. Requests on allowed routes must succeed, and all others must fail."""

    def __init__(self, lab):
        self.lab = lab
        self.allowed = {}
        self._denied = {}
        self._bootstraps = []
        self._folders = set()
        self._numbers = count(1)
        self._log = CallLog([], self._list_files)

    def start(self, routes, namespace=SERVING):
        """Start a pod for the routes of each cluster, and return the routes' names."""
        number = next(self._numbers)
        named = {f"{each.source}/{namespace}/client-{number} to {each.address}": each for each in routes}
        for source in sorted({each.source for each in routes}):
            own = [(name, each.address, each.targets) for name, each in named.items() if each.source == source]
            container = {
                "image": DEFAULT_IMAGE,
                "command": ["python3", "-u", "-c", PROGRAM.read_text(), json.dumps(own)],
                "securityContext": RESTRICTED | {"runAsUser": 1000},
            }
            client = pod(f"client-{number}", "", container=container)
            if any(address == CONSUL for _, address, _ in own):
                self.lab.apply(source, "consul", create_admission(namespace))
            apply(self.lab, source, namespace, client)
            self._folders |= {node.folder for node in cluster_registry.find(source).nodes}
        self._bootstraps += [name for name, each in named.items() if each.address == CONSUL]
        self.allowed |= {name: each for name, each in named.items() if each.address != CONSUL}
        return list(named)

    def expect_denial(self, name):
        """Wait until a working route fails. From then on, it must never get an answer."""
        del self.allowed[name]
        since = time.time()

        def is_denied():
            latest = self._read(name, since)[-25:]  # each proxy applies an intention by itself
            return len(latest) == 25 and all(each.error for each in latest)

        wait_for(is_denied, f"the denial of {name}")
        self._denied[name] = time.time()

    def retire(self, cluster):
        """Ignore the allowed routes that can't work without a cluster."""
        self.allowed = {
            name: route._replace(targets=targets)
            for name, route in self.allowed.items()
            if route.source != cluster and (targets := tuple(each for each in route.targets if each != cluster))
        }

    def wait_until_working(self):
        """Wait until all allowed routes have worked for some seconds without a failure."""
        since = time.time()
        self._log.routes = list(self.allowed)
        with suppress(DeadlineError):  # the assertion shows the errors
            wait_for(lambda: not self._log.list_failing(since), "successful requests")
            return
        failed = Counter((each.route, each.error) for each in self._log.read(since) if each.error)
        raise AssertionError(f"failing routes: {self._log.list_failing(since)}\nerrors: {failed}")

    def list_outages(self, since):
        """Return a description of each outage of an allowed route. Times count from ``since``."""
        self._log.routes = list(self.allowed)
        return [
            f"{each.route}: {each.ended - each.began:.1f} s after {each.began - since:.0f} s, {dict(each.errors)}"
            for each in self._log.find_outages(since)
        ]

    def assert_no_intrusion(self, since):
        """Fail if a denied caller or an ACL bootstrap has ever succeeded, or if none was refused since a time."""
        for name, denied in self._denied.items():
            assert [each for each in self._read(name, denied) if each.error in ("", WRONG)] == []
            assert self._read(name, since), f"{name} sent no request"
        assert [each for name in self._bootstraps for each in self._read(name) if not each.error] == []
        assert CLOSED in {each.error for name in self._bootstraps for each in self._read(name, since)}

    @contextmanager
    def without_failures(self):
        """Fail if an allowed request fails in this context or shortly afterwards, or if a forbidden one succeeds."""
        since = time.time()
        yield
        self.wait_until_working()
        self.assert_no_intrusion(since)
        outages = self.list_outages(since)
        assert not outages, "\n".join(outages)

    def _read(self, name, since=0.0):
        return [each for each in self._log.read(since) if each.route == name and each.began >= since]

    def _list_files(self):
        files = (file for folder in self._folders for file in folder.glob("podlogs/*_client-*/main/*.log*"))
        return [file for file in files if file.suffix not in (".gz", ".tmp")]


def create_admission(namespace):
    """Return a NetworkPolicy that admits a namespace's pods to Consul's servers."""
    peer = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": f"admit-{namespace}", "labels": MANAGED},  # so that destroy deletes Consul's namespace
        "spec": {"podSelector": {"matchLabels": SERVER_LABELS}, "ingress": [{"from": [peer]}]},
    }


def apply(lab, cluster, namespace, *manifests):
    """Create a namespace with these objects, in any cluster of the lab."""
    store = Store(replace(lab, names=(cluster, cluster)), near=cluster, far=cluster)
    store.apply(cluster, namespace, *manifests)
