"""Run the controller's threads against a fake cluster, and exchange entries over HTTP on loopback."""

import threading
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

import pytest

from fakes.exports import STATE, FakeApi
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import create_json_page, create_server
from meshkit.clusters.backends.kube_paths import build_path
from meshkit.services.exports.pod import controller_main, export_documents
from meshkit.services.exports.pod.export_documents import CLUSTER_SET_IP, Entry, Port
from meshkit.services.exports.pod.watched_objects import WATCHES
from probes.pod.agents import until


class WatchedApi(FakeApi):
    """A client whose watches end after their lists. ``broken`` has ``watches`` or ``peer`` while these fail."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self.broken = set()
        self.is_ending = False

    def request(self, *arguments, **options):
        if self.is_ending:
            raise SystemExit  # as after SIGTERM
        return super().request(*arguments, **options)

    def follow(self, path, trim, **selectors):
        if "watches" in self.broken:
            raise ProgramError("HTTP 403")
        watch = next(each for each in WATCHES.values() if build_path(each.kind, each.namespace) == path)
        yield list(map(trim, self._cluster.list(watch.kind, watch.namespace, selector=selectors["labelSelector"])))

    def poll(self, _address):
        """Answer as a controller without exports."""
        if "peer" in self.broken:
            raise ProgramError("timed out")
        return []

    def read_state(self):
        return export_documents.parse_state(self._cluster.find(STATE))


@pytest.fixture
def api(mesh):
    made = WatchedApi(mesh.clusters["aks"])
    assert made.read_state().entries["eks"]
    return made


@pytest.fixture
def controller(api, monkeypatch):
    monkeypatch.setattr(controller_main, "Subscriber", lambda _: api)
    for name in ("PAUSE_S", "RETRY_S", "POLL_S", "PATIENCE_S"):
        monkeypatch.setattr(controller_main, name, 0.05)
    made = controller_main.Controller(api)

    def run():
        with suppress(SystemExit):
            made.run()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    until(lambda: made.get_readiness({}).status == 200 or not thread.is_alive(), "the first pass")
    assert thread.is_alive()
    yield made
    api.is_ending = True
    made.changed.set()
    thread.join()


def test_controller_is_unready_while_watches_fail(api, controller):
    api.broken.add("watches")
    until(lambda: b"exports: HTTP 403" in b"".join(controller.get_readiness({}).parts), "the error")
    assert controller.get_readiness({}).status == 503
    api.broken.clear()
    until(lambda: controller.get_readiness({}).status == 200, "the recovery")


def test_answers_and_silence_of_other_cluster_are_stored(api, controller):
    until(lambda: not api.read_state().entries["eks"], "the end of the export")
    api.broken.add("peer")
    problems = until(lambda: api.read_state().problems, "the problem")
    assert [each.reason for each in problems] == ["ClusterSilent"]
    assert controller.get_readiness({}).status == 200
    assert b'meshkit_controller_failures_total{task="cluster eks"}' in b"".join(controller.get_metrics({}).parts)
    api.broken.clear()
    until(lambda: not api.read_state().problems, "the recovery")


def test_pause_grows_only_while_passes_change_the_proxies(api, monkeypatch):
    pauses = []
    made = controller_main.Controller(api)
    for name in WATCHES:
        list(made._follow(name))
    monkeypatch.setattr(made, "_update_peers", lambda _: None)
    peer = made.peers["eks"] = SimpleNamespace(entries=[], silence=None)

    for count in (1, 2, 3, 4, 5, 5):
        peer.entries = [replace(ENTRY, name=f"backend-{number}") for number in range(count)]
        made.changed.set()
        pauses.append(made._reconcile() / controller_main.PAUSE_S)

    assert pauses == [2, 4, 8, 16, 16, 1]


ENTRY = Entry("eks", "shop", "backend", "2030-01-01T00:00:00Z", CLUSTER_SET_IP, [Port("http", 80)])


@pytest.fixture
def pages():
    return {}


@pytest.fixture
def poll(pages):
    subscriber = controller_main.Subscriber("eks")
    with create_server("127.0.0.1", 0, pages) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield lambda: subscriber.poll(f"127.0.0.1:{server.server_address[1]}")
        server.shutdown()


def test_entries_arrive_once_and_never_before_first_pass(pages, poll):
    publisher = controller_main.Publisher()
    pages[controller_main.PATH] = publisher.get_page
    with pytest.raises(ProgramError, match="503"):
        poll()
    for entries in ([ENTRY], [replace(ENTRY, keeps_failing_pods=True)], []):
        publisher.publish("eks", entries)
        assert [poll(), poll()] == [entries, None]


@pytest.mark.parametrize(
    ("change", "text"),
    [({"format": 2}, "newer version"), ({"cluster": "gke"}, "another cluster"), ({"entries": None}, "damaged")],
)
def test_unusable_document_stays_an_error(pages, poll, change, text):
    pages[controller_main.PATH] = lambda _: create_json_page(
        {"format": 1, "cluster": "eks", "entries": [], "tag": "a"} | change
    )
    for _ in range(2):
        with pytest.raises(ProgramError, match=text):
            poll()
