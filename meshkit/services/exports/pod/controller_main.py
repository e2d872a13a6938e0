"""Run the controller: a thread for each watch and each other cluster, and one that writes.

Each controller serves its cluster's entries as one document, and polls those of the others through the proxies. So no
controller needs credentials for another cluster. A changed object or a new answer starts a pass, and a silent cluster
keeps its last entries.
"""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.base.model.exposure import CONTROLLER_PORT, SharedExposure, expose_controllers
from meshkit.base.pod import pod_http, prometheus
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import ApiClient, find_server
from meshkit.base.pod.pod_server import Page, create_json_page, create_server, create_text_page
from meshkit.base.pod.pod_tasks import Task, count_failures
from meshkit.clusters.backends.kube_paths import build_path
from meshkit.services.exports.pod.export_documents import (
    DAMAGE,
    Entry,
    Problem,
    dump_additions,
    dump_entries,
    parse_entries,
)
from meshkit.services.exports.pod.export_reconciler import Reconciler
from meshkit.services.exports.pod.watched_objects import WATCHES
from meshkit.services.expose.planning.site_configs import ControllerSettings, create_digest
from meshkit.services.expose.pod.denial_reader import read_denials

PATH = "/exports"
MAX_BYTES = 2 << 20


class Publisher:
    """The document with this cluster's entries."""

    def __init__(self) -> None:
        self._document: Mapping[str, Any] = {}

    def publish(self, cluster: str, entries: Sequence[Entry]) -> None:
        """Replace the document."""
        content = {
            "format": formats.EXPORTS.version,
            "cluster": cluster,
            "entries": dump_entries(entries),
            "additions": dump_additions(entries),
        }
        self._document = content | {"tag": create_digest(content)}

    def get_page(self, query: Mapping[str, str]) -> Page:
        """Return the document, or only its tag if the caller has it. An empty first one would end all imports."""
        document = self._document
        if not document:
            return create_text_page("the controller is starting", HTTPStatus.SERVICE_UNAVAILABLE)
        return create_json_page({"tag": document["tag"]} if query.get("tag") == document["tag"] else document)


class Subscriber:
    """Reads the document of one other cluster."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._tag = ""

    def poll(self, address: str) -> Sequence[Entry] | None:
        """Return the entries from ``HOST:PORT``, or None if they are unchanged. Raise ProgramError."""
        name = f"the controller in {self._cluster}"
        response = pod_http.request(f"http://{address}{PATH}?tag={self._tag}", limit=MAX_BYTES)
        if response.status != HTTPStatus.OK:
            raise ProgramError(f"the request to {name} got HTTP status {response.status}")
        document = response.parse_object(name)
        if document.get("tag") == self._tag:
            return None
        try:
            formats.EXPORTS.check(document["format"], f"the document of {name}")
            entries = parse_entries(document["entries"], document.get("additions", {}))
            if {document["cluster"], *(each.cluster for each in entries)} != {self._cluster}:
                raise ProgramError(f"the answer of {name} is about another cluster")
            self._tag = document["tag"]
        except MeshkitError as error:
            raise ProgramError(error.text) from error
        except DAMAGE as error:
            raise ProgramError(f"the answer of {name} is damaged") from error
        return entries


PAUSE_S = 0.2
"""The pause after a pass, in which its own writes and further changes arrive."""

MAX_DOUBLINGS = 4
"""While passes keep changing the proxies' configuration, that pause doubles, because the proxies load all of it."""

RETRY_S = 1.0
REFUSED_S = 5.0
IDLE_S = 60.0
"""The times until the next attempt: after an error, after a refused or deferred write, and without any change."""

POLL_S = 1.0
MAX_POLLS_PER_S = 10
PATIENCE_S = 20.0
"""The time after which a failing task makes the controller unready, and a silent cluster becomes a problem."""


class ControllerTask(Task):
    """A task of the controller, which shares its planning and those errors with meshkit's commands."""

    expected_errors = (*Task.expected_errors, MeshkitError)


class ClusterTask(ControllerTask):
    """Polls the controller of another cluster. ``entries`` is None until its first answer."""

    def __init__(self, controller: Controller, cluster: str, exposure: SharedExposure, pause_s: float) -> None:
        super().__init__(f"cluster {cluster}", self._poll, pause_s)
        self.entries: Sequence[Entry] | None = None
        self.silence: Problem | None = None
        self._controller = controller
        self._cluster = cluster
        self._exposure = exposure
        self._subscriber = Subscriber(cluster)

    def publish(self, _error: Exception | None, /) -> None:
        """Start a pass when the cluster becomes silent, or answers again."""
        failure = self.get_lasting_failure(PATIENCE_S)
        if bool(failure) != bool(self.silence):
            text = f"changes of the exports in {self._cluster} don't arrive: {failure}"
            self.silence = Problem(self._exposure.full_name, "ClusterSilent", text, is_error=True) if failure else None
            self._controller.changed.set()

    def _poll(self) -> float:
        entries = self._subscriber.poll(self._controller.get_address(self._exposure.import_name))
        if entries is not None:
            self.entries = entries
            self._controller.changed.set()
        return _get_poll_s(len(self._controller.peers))


class Controller:
    """The state that the threads share. Each key has one writer, which replaces its value as a whole."""

    def __init__(self, api: ApiClient) -> None:
        self.publisher = Publisher()
        self._api = api
        self._reconciler = Reconciler(api, self.publisher.publish)
        self.changed = threading.Event()
        self._found: dict[str, Sequence[Manifest]] = {}
        self.peers: Mapping[str, ClusterTask] = {}
        self._watches = [ControllerTask(name, partial(self._follow, name), RETRY_S) for name in WATCHES]
        self._denials = ControllerTask("denials", self._read_denials, POLL_S, max_retry_s=POLL_S)
        self._passes = ControllerTask("reconcile", self._reconcile, PAUSE_S)
        self._wait_s = IDLE_S
        self._has_passed = False

    def run(self) -> None:
        """Start the watches, and run a pass after each change. Stop all tasks at the end."""
        for task in (*self._watches, self._denials):
            task.start()
        try:
            self._passes.repeat()
        finally:
            for task in (*self._watches, self._denials, *self.peers.values()):
                task.stop()

    def get_readiness(self, _query: Mapping[str, str]) -> Page:
        """Return an error while the controller can't follow its own cluster, so that checks and alerts notice."""
        tasks = (self._passes, *self._watches)
        errors = [f"{task.name}: {text}" for task in tasks if (text := task.get_lasting_failure(PATIENCE_S))]
        is_ready = self._has_passed and not errors
        return create_text_page("\n".join(errors), HTTPStatus.OK if is_ready else HTTPStatus.SERVICE_UNAVAILABLE)

    def get_metrics(self, _query: Mapping[str, str]) -> Page:
        """Return the failures of all tasks."""
        tasks = (self._passes, *self._watches, self._denials, *self.peers.values())
        return create_text_page(prometheus.format_metrics([count_failures("meshkit_controller_failures_total", tasks)]))

    def get_address(self, service: str) -> str:
        """Return the address of another controller's Service, so that the exchange needs no DNS."""
        found = next((each for each in self._found["import services"] if get_name(each) == service), None)
        if found is None:
            raise ProgramError(f"Service {service} not created yet")
        return f"{found['spec']['clusterIP']}:{CONTROLLER_PORT}"

    def _reconcile(self) -> float:
        """Wait until a pass is due, run it, and return the pause. The first one needs the lists of all watches."""
        self.changed.wait(self._wait_s)
        self.changed.clear()
        if len(self._found) < len(WATCHES):
            return PAUSE_S
        before = self._reconciler.failures
        self._wait_s = RETRY_S  # also applies if the pass raises an error
        self._run_pass()
        if self._reconciler.failures == before:
            self._wait_s = REFUSED_S if before or self._reconciler.has_deferred else IDLE_S
        return PAUSE_S * (1 << min(self._reconciler.reloads, MAX_DOUBLINGS))

    def _run_pass(self) -> None:
        settings = self._reconciler.read_settings()
        self._update_peers(settings)
        answers = {name: peer.entries for name, peer in self.peers.items() if peer.entries is not None}
        silences = [silence for peer in self.peers.values() if (silence := peer.silence)]
        self._reconciler.run(settings, dict(self._found), answers, silences, time.time())
        self._has_passed = True

    def _update_peers(self, settings: ControllerSettings) -> None:
        before = self.peers
        exposures = zip(settings.clusters, expose_controllers(settings.clusters, settings.zone), strict=True)
        others = {name: each for name, each in exposures if name != settings.site.datacenter}
        pause_s = _get_poll_s(len(others))
        self.peers = {name: before.get(name) or ClusterTask(self, name, each, pause_s) for name, each in others.items()}
        for name in self.peers.keys() - before.keys():
            self.peers[name].start()
        for name in before.keys() - self.peers.keys():
            before[name].stop()

    def _read_denials(self) -> None:
        found = read_denials()
        if found != self._reconciler.denials:
            self._reconciler.denials = found
            self.changed.set()

    def _follow(self, name: str) -> Iterator[None]:
        watch = WATCHES[name]
        for found in self._api.follow(build_path(watch.kind, watch.namespace), watch.trim, **watch.selectors):
            self._found[name] = found
            self.changed.set()
            yield


def _get_poll_s(peers: int) -> float:
    return max(POLL_S, peers / MAX_POLLS_PER_S)


def main() -> None:
    """Run the controller until SIGTERM. It may end at any moment."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    controller = Controller(ApiClient(find_server()))
    pages = {
        PATH: controller.publisher.get_page,
        "/ready": controller.get_readiness,
        "/metrics": controller.get_metrics,
    }
    threading.Thread(target=create_server("", CONTROLLER_PORT, pages).serve_forever, name="pages", daemon=True).start()
    controller.run()
