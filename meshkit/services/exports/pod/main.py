"""Run the controller: a thread for each watch and each other cluster, and one that writes."""

from __future__ import annotations

import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from http.client import HTTPException

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.base.model.shared_exposure import CONTROLLER_PORT, SharedExposure, expose_controllers
from meshkit.base.pod.errors import ProgramError
from meshkit.base.pod.kubernetes import ApiClient, find_server
from meshkit.base.pod.log import log_bug, log_event
from meshkit.base.pod.server import Page, create_server, create_text_page
from meshkit.clusters.backends.kube_paths import build_path
from meshkit.services.exports.pod import exchange
from meshkit.services.exports.pod.documents import Entry, Problem
from meshkit.services.exports.pod.inventory import WATCHES
from meshkit.services.exports.pod.reconciler import Reconciler
from meshkit.services.expose.planning.sites import ControllerSettings

PAUSE_S = 0.2
"""The pause after a pass, in which its own writes and further changes arrive."""

RETRY_S = 1.0
REFUSED_S = 5.0
IDLE_S = 60.0
"""The times until the next attempt: after an error, after a refused or deferred write, and without any change."""

POLL_S = 1.0
MAX_POLLS_PER_S = 10
PATIENCE_S = 20.0
"""The time after which a failing task makes the controller unready, and a silent cluster becomes a problem."""

PASS = "reconcile"  # noqa: S105 - the name of a task


class Controller:
    """The state that the threads share. Each key has one writer, which replaces its value as a whole."""

    def __init__(self, api: ApiClient) -> None:
        self.publisher = exchange.Publisher()
        self._api = api
        self._reconciler = Reconciler(api, self.publisher.publish)
        self._changed = threading.Event()
        self._found: dict[str, Sequence[Manifest]] = {}
        self._peers: dict[str, SharedExposure] = {}
        self._answers: dict[str, Sequence[Entry]] = {}
        self._silences: dict[str, Problem] = {}
        self._errors: dict[str, tuple[float, str]] = {}
        self._has_passed = False

    def run(self) -> None:
        """Start the watches, and run a pass after each change. The first one waits until all watches have listed."""
        for name in WATCHES:
            _start(partial(self._keep_watching, name))
        wait_s = IDLE_S
        while True:
            self._changed.wait(wait_s)
            self._changed.clear()
            if len(self._found) < len(WATCHES):
                continue
            before = self._reconciler.failures
            if not self._attempt(PASS, self._run_pass) or self._reconciler.failures != before:
                wait_s = RETRY_S
            else:
                wait_s = REFUSED_S if before or self._reconciler.has_deferred else IDLE_S
            time.sleep(PAUSE_S)

    def get_readiness(self, _query: Mapping[str, str]) -> Page:
        """Return an error while the controller can't follow its own cluster, so that checks and alerts notice."""
        errors = [f"{name}: {text}" for name in (PASS, *WATCHES) if (text := self._get_lasting_error(name))]
        is_ready = self._has_passed and not errors
        return create_text_page("\n".join(errors), HTTPStatus.OK if is_ready else HTTPStatus.SERVICE_UNAVAILABLE)

    def _run_pass(self) -> None:
        settings = self._reconciler.read_settings()
        self._update_peers(settings)
        silences = list(self._silences.values())
        self._reconciler.run(settings, dict(self._found), dict(self._answers), silences, time.time())
        self._has_passed = True

    def _update_peers(self, settings: ControllerSettings) -> None:
        before = self._peers
        exposures = zip(settings.clusters, expose_controllers(settings.clusters, settings.zone), strict=True)
        self._peers = {name: before.get(name, each) for name, each in exposures if name != settings.site.datacenter}
        for name in self._peers.keys() - before.keys():
            _start(partial(self._keep_polling, name, self._peers[name]))

    def _keep_watching(self, name: str) -> None:
        watch = WATCHES[name]

        def follow() -> None:
            for found in self._api.follow(build_path(watch.kind, watch.namespace), watch.trim, **watch.selectors):
                self._found[name] = found
                self._report(name, "")
                self._changed.set()

        while True:
            self._attempt(name, follow)
            time.sleep(RETRY_S)

    def _keep_polling(self, cluster: str, exposure: SharedExposure) -> None:
        task = f"cluster {cluster}"
        poll = partial(self._poll, cluster, exposure.import_name, exchange.Subscriber(cluster))
        while self._peers.get(cluster) is exposure:
            self._attempt(task, poll)
            error = self._get_lasting_error(task)
            if error and cluster not in self._silences:
                text = f"changes of the exports in {cluster} don't arrive: {error}"
                self._silences[cluster] = Problem(exposure.full_name, "ClusterSilent", text, is_error=True)
                self._changed.set()
            elif not error and cluster in self._silences:
                del self._silences[cluster]
                self._changed.set()
            time.sleep(max(POLL_S, len(self._peers) / MAX_POLLS_PER_S))
        self._answers.pop(cluster, None)
        self._silences.pop(cluster, None)
        self._errors.pop(task, None)
        self._changed.set()

    def _poll(self, cluster: str, service: str, subscriber: exchange.Subscriber) -> None:
        """Ask for a cluster's entries. Use the Service's address, so that the exchange needs no DNS."""
        found = next((each for each in self._found["import services"] if get_name(each) == service), None)
        if found is None:
            raise ProgramError(f"Service {service} not created yet")
        if (entries := subscriber.poll(f"{found['spec']['clusterIP']}:{CONTROLLER_PORT}")) is not None:
            self._answers[cluster] = entries
            self._changed.set()

    def _attempt(self, name: str, task: Callable[[], None]) -> bool:
        """Run a task once, store its error, and return whether it has succeeded."""
        text = ""
        try:
            task()
        except (OSError, ProgramError, MeshkitError) as error:
            text = str(error) or type(error).__name__
        except HTTPException as error:  # its message can contain a part of the response
            text = type(error).__name__
        except Exception as error:  # noqa: BLE001 - no task may end
            text = type(error).__name__
            log_bug(name, error)
        self._report(name, text)
        return not text

    def _report(self, name: str, error: str) -> None:
        since, before = self._errors.get(name, (time.monotonic(), ""))
        if error and error != before:
            self._errors[name] = (since, error)
            log_event("failed", task=name, error=error)
        elif before and not error:
            del self._errors[name]
            log_event("recovered", task=name)

    def _get_lasting_error(self, name: str) -> str:
        since, error = self._errors.get(name, (0.0, ""))
        return error if time.monotonic() - since > PATIENCE_S else ""


def main() -> None:
    """Run the controller until SIGTERM. It may end at any moment."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    controller = Controller(ApiClient(find_server()))
    pages = {exchange.PATH: controller.publisher.get_page, "/ready": controller.get_readiness}
    _start(create_server("", CONTROLLER_PORT, pages).serve_forever)
    controller.run()


def _start(task: Callable[[], None]) -> None:
    threading.Thread(target=task, daemon=True).start()
