"""Run helm in the background."""

from __future__ import annotations

import threading
from collections.abc import Callable

from meshkit.base.errors import MeshkitError
from meshkit.base.process.threads import report_unraised


class BackgroundInstalls:
    """Runs one helm process for each cluster while the next steps continue.

    A chart's hooks can take minutes, and can depend on what a later step does in another cluster.
    """

    def __init__(self) -> None:
        self._threads: dict[str, threading.Thread] = {}
        self._failures: dict[str, BaseException] = {}
        self._stops: dict[str, threading.Event] = {}

    def start(self, cluster: str, work: Callable[[threading.Event], None]) -> None:
        """Run ``work`` in a thread. ``work`` gets an event, and must end soon after ``stop`` sets the event."""
        stop = self._stops[cluster] = threading.Event()

        def run() -> None:
            try:
                work(stop)
            except BaseException as error:  # noqa: BLE001 - is_running raises it again
                self._failures[cluster] = error

        self._discard_failure(cluster)
        self._threads[cluster] = threading.Thread(target=run, name=f"helm {cluster}", daemon=True)
        self._threads[cluster].start()

    def is_running(self, cluster: str, wait_s: float = 0) -> bool:
        """Return whether helm is still running for a cluster after ``wait_s``. If helm failed, raise its error."""
        thread = self._threads.get(cluster)
        if thread and wait_s:
            thread.join(wait_s)
        alive = thread is not None and thread.is_alive()
        if cluster in self._failures:
            raise self._failures[cluster]
        return alive

    def stop(self, *clusters: str) -> None:
        """Stop the helm processes of these clusters (default: all) and wait until they have ended."""
        threads = {name: thread for name, thread in self._threads.copy().items() if name in clusters or not clusters}
        for name in threads:
            self._stops[name].set()
        for name, thread in threads.items():
            thread.join()
            self._threads.pop(name, None)
            self._discard_failure(name)

    def _discard_failure(self, cluster: str) -> None:
        """Forget the failure of a process that is no longer needed, but report a bug."""
        error = self._failures.pop(cluster, None)
        if error and not isinstance(error, MeshkitError):
            report_unraised(error)
