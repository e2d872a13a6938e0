"""Define what all tasks of the keeper share: its settings, the cluster's objects, and metrics.

The chart passes the settings as JSON. A task is an object whose ``run`` does the work once and yields metrics. The
keeper repeats each task in its own thread, and serves the metrics of the last run. Alerts then report the failures.
"""

from __future__ import annotations

import ipaddress
import json
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

from meshkit.base.pod import keeper_addresses, prometheus
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_consul import ConsulClient, read_credentials
from meshkit.base.pod.pod_kubernetes import ApiClient, Object
from meshkit.base.pod.pod_tasks import Task, count_failures
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import consul_names


@dataclass(frozen=True)
class Settings:
    """The keeper's datacenter, and the name of the federation's primary."""

    datacenter: str
    primary: str
    namespace: str
    registers_gateway: bool = False
    follows_service: bool = False
    """Whether the gateway's public address is that of its load balancer, and not one from the user."""
    port: int = 9100
    consul_url: str = f"https://{consul_names.SERVER_API}:{consul_names.HTTPS_PORT}"
    ca_file: str = "/consul/tls/ca/ca.crt"

    @property
    def server_name(self) -> str:
        """Return the name that the certificates of the datacenter's servers must contain."""
        return f"server.{self.datacenter}.{consul_names.DOMAIN}"

    def create_consul_client(self, token_file: str = "") -> ConsulClient:
        """Return a client for the datacenter's servers."""
        return ConsulClient(self.consul_url, self.server_name, partial(read_credentials, self.ca_file, token_file))


OPTIONS = "meshkit.dev/gateway"


class ClusterObjects:
    """The objects in Consul's namespace. All methods can raise ProgramError."""

    def __init__(self, api: ApiClient, namespace: str) -> None:
        self._api = api
        self._path = f"/api/v1/namespaces/{namespace}"

    def find(self, resource: str, name: str) -> Object:
        """Return an object, or an empty one if it doesn't exist."""
        return self._api.find(f"{self._path}/{resource}/{name}") or {}

    def read_data(self, name: str) -> dict[str, str]:
        """Return the data of a ConfigMap, or nothing if it doesn't exist."""
        return self.find("configmaps", name).get("data") or {}

    def store(self, key: str, text: str) -> None:
        """Set a key in the ConfigMap with the addresses. An alert reports if that ConfigMap is missing."""
        found = self.find("configmaps", keeper_addresses.CONFIG_MAP)
        data = found.get("data") or {}
        if found and data.get(key, "") != text:
            changed = found | {"data": data | {key: text}}
            self._api.request("PUT", f"{self._path}/configmaps/{keeper_addresses.CONFIG_MAP}", changed)


def is_wrongly_public(service: Object, host: str) -> bool:
    """Return whether an internal load balancer has a public address, which ``federate`` refuses too."""
    options = (service["metadata"].get("annotations") or {}).get(OPTIONS) or "{}"
    try:
        if not json.loads(options).get("internal"):
            return False
        _, _, addresses = socket.gethostbyname_ex(host)
    except (OSError, ValueError) as error:
        raise ProgramError(f"can't check that the load balancer {host} is internal: {error}") from error
    return any(ipaddress.ip_address(address).is_global for address in addresses)


INTERVAL_S = 10.0


class KeeperWork(Protocol):
    """Work that the keeper repeats."""

    name: str

    def run(self) -> Iterator[MetricFamily]:
        """Do the work once, and yield its metrics. Metrics from before a ProgramError are served too."""


class KeeperTask(Task):
    """A task with the metrics of its last run. It counts as failing until its first success."""

    def __init__(self, work: KeeperWork) -> None:
        super().__init__(work.name, lambda: self._collect(work), INTERVAL_S)
        self.failure = "not finished yet"
        self.metrics: Sequence[MetricFamily] = ()

    def _collect(self, work: KeeperWork) -> None:
        metrics = []
        try:
            for family in work.run():
                metrics.append(family)  # noqa: PERF402 - the metrics must outlast an exception
        finally:
            self.metrics = metrics


def create_gauge(name: str, text: str, value: float, **labels: str) -> MetricFamily:
    """Return a gauge with one value. ``text`` is its help."""
    return MetricFamily(name, "gauge", text, [(tuple(labels.items()), value)])


def format_metrics(datacenter: str, tasks: Sequence[KeeperTask]) -> str:
    """Return the metrics of all tasks, with the datacenter in the label ``src_cluster``."""
    failing = [((("task", task.name),), int(bool(task.failure))) for task in tasks]
    families = [
        MetricFamily("meshkit_keeper_task_failing", "gauge", "1 if the task's last run failed.", failing),
        count_failures("meshkit_keeper_failures_total", tasks),
    ]
    for task in tasks:
        families.extend(task.metrics)
    return prometheus.format_metrics(_add_source(family, datacenter) for family in families)


def _add_source(family: MetricFamily, datacenter: str) -> MetricFamily:
    points = [((("src_cluster", datacenter), *labels), value) for labels, value in family.points]
    return replace(family, points=points)
