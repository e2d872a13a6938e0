"""Exchange entries over HTTP on loopback."""

import threading
from dataclasses import replace

import pytest

from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import create_json_page, create_server
from meshkit.services.exports.pod import exchange
from meshkit.services.exports.pod.documents import CLUSTER_SET_IP, Entry, Port

ENTRY = Entry("eks", "shop", "backend", "2030-01-01T00:00:00Z", CLUSTER_SET_IP, [Port("http", 80)])


@pytest.fixture
def pages():
    return {}


@pytest.fixture
def poll(pages):
    subscriber = exchange.Subscriber("eks")
    with create_server("127.0.0.1", 0, pages) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield lambda: subscriber.poll(f"127.0.0.1:{server.server_address[1]}")
        server.shutdown()


def test_entries_arrive_once_and_never_before_first_pass(pages, poll):
    publisher = exchange.Publisher()
    pages[exchange.PATH] = publisher.get_page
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
    pages[exchange.PATH] = lambda _: create_json_page(
        {"format": 1, "cluster": "eks", "entries": [], "tag": "a"} | change
    )
    for _ in range(2):
        with pytest.raises(ProgramError, match=text):
            poll()
