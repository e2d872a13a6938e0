"""Run the keeper's tasks and serve their metrics until SIGTERM. The only argument contains the settings."""

from __future__ import annotations

import json
import signal
import sys
import threading
from collections.abc import Sequence
from http import HTTPStatus

from meshkit.base.pod import pod_kubernetes
from meshkit.base.pod.pod_server import Handler, Page, create_server, create_text_page
from meshkit.mesh.keeper.pod import certificate_renewal
from meshkit.mesh.keeper.pod.certificate_renewal import MeshCa, Renewal, ServedCertificates
from meshkit.mesh.keeper.pod.gateway_moves import TOKEN_FILE, create_gateway_tasks
from meshkit.mesh.keeper.pod.keeper_tasks import ClusterObjects, KeeperTask, KeeperWork, Settings, format_metrics
from meshkit.mesh.keeper.pod.silent_faults import ConsulData, DnsForwarding

READINESS_TASKS = (Renewal.name, ServedCertificates.name)
"""The pod is ready while these tasks work. So its readiness shows commands whether certificates are renewed."""


def create_tasks(settings: Settings, api: pod_kubernetes.ApiClient) -> list[KeeperWork]:
    """Return the tasks of a datacenter's keeper."""
    objects = ClusterObjects(api, settings.namespace)
    return [
        Renewal(settings, api),
        ServedCertificates(),
        MeshCa(settings.create_consul_client()),
        ConsulData(settings, settings.create_consul_client(TOKEN_FILE)),
        DnsForwarding(objects),
        *create_gateway_tasks(settings, objects),
    ]


def main() -> None:
    """Start a thread for each task and one for the pages."""
    settings = Settings(**json.loads(sys.argv[1]))
    api = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
    tasks = [KeeperTask(work) for work in create_tasks(settings, api)]
    pages: dict[str, Handler] = {
        "/metrics": lambda _: create_text_page(format_metrics(settings.datacenter, tasks)),
        "/ready": lambda _: create_readiness_page(tasks),
    }
    server = create_server("", settings.port, pages)
    objects = ClusterObjects(api, settings.namespace)
    server.local_pages = {"/certificates": lambda _: certificate_renewal.create_certificates_page(objects)}
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    threading.Thread(target=server.serve_forever, name="pages", daemon=True).start()
    for task in tasks:
        task.start()
    stop.wait()


def create_readiness_page(tasks: Sequence[KeeperTask]) -> Page:
    """Return the status 503 unless the servers' certificates are renewed."""
    failing = [each.name for each in tasks if each.name in READINESS_TASKS and each.failure]
    if failing:
        return create_text_page(f"failing tasks: {', '.join(failing)}\n", HTTPStatus.SERVICE_UNAVAILABLE)
    return create_text_page("ready\n")
