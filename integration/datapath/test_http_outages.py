"""Test that HTTP streams outlive the gateways, and that no loss repeats a request that may have arrived."""

import queue
import threading
from contextlib import closing, contextmanager, suppress
from functools import partial

import pytest
from datapath.http2_wire import OK, Http2Server, head, open_session
from datapath.http_cases import MEGABYTE
from datapath.http_differences import UPGRADE
from datapath.http_wire import Server, connect, find_error, request, response, summarize, talk
from datapath.mesh import WAIT_S, Mesh

from meshkit.services.expose.pod.proxy_names import ERROR_HEADER

KILLS = 3
GRPC = ("content-type", "application/grpc")
PARTS = [bytes([number]) + MEGABYTE for number in range(KILLS + 1)]
"""The gateways are killed once for each part but the last."""


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), servers=("eks", "gke")) as made:
        yield made


@contextmanager
def lose_in_gateways(mesh):
    """Let the gateways take bytes without forwarding them, and then replace the gateways."""
    link = mesh.links["eks"]
    with link.cut():
        yield
        link.process.kill()
        link.process.wait()
    link.kill()
    link.start()


def test_download_continues(mesh):
    """The body is larger than all buffers, so each loss hits bytes on their way."""
    step = 16 * len(MEGABYTE)
    body = b"".join(part * 16 for part in PARTS)

    def script(peer):
        peer.read()
        peer.send(response(body=body))

    def client(peer):
        peer.send(request())
        peer.read_head()
        received = b""
        for _ in range(KILLS):
            received += peer.read_exactly(step)
            with lose_in_gateways(mesh):
                pass
        return summarize(received + peer.read_exactly(len(body) - len(received)))

    with closing(Server()) as server:
        port = mesh.expose("download", "http", eks=server.port)
        assert talk(server, port, client, script) == (summarize(body), [None])


def test_websocket_continues(mesh):
    def script(peer):
        peer.read_head()
        peer.send(response("101 Switching", UPGRADE, "Upgrade: websocket", body=None))
        for part in PARTS:
            peer.send(peer.read_exactly(len(part)))
        peer.close()

    def client(peer):
        peer.send(request("GET /", UPGRADE, "Upgrade: websocket"))
        peer.read_head()
        echoed = b""
        for part in PARTS[:-1]:
            with lose_in_gateways(mesh):
                peer.send(part[:50_000])
            peer.send(part[50_000:])
            echoed += peer.read_exactly(len(part))
        peer.send(PARTS[-1])
        return summarize(echoed + peer.file.read())

    with closing(Server()) as server:
        port = mesh.expose("socket", "http", eks=server.port)
        assert talk(server, port, client, script) == (summarize(b"".join(PARTS)), [None])


def test_grpc_stream_continues(mesh):
    def wait_for_parts(session, number, count):
        session.wait(lambda: len(session.streams[number].body) >= count * len(PARTS[0]) or session.streams[number].end)

    def script(session, number):
        session.send(number, (*OK, GRPC), ends=False)
        for count, part in enumerate(PARTS, 1):
            wait_for_parts(session, number, count)
            session.send(number, part, ends=False)
        received = session.finish(number)
        session.send(number, (("grpc-status", "0"),))
        return received

    with closing(Http2Server()) as server, open_session(mesh.expose("grpc", "grpc", eks=server.port)) as session:
        server.script = script
        number = session.start(head("POST", "/shop.Cart/Watch", GRPC))
        session.wait(lambda: session.streams[number].blocks)
        for count, part in enumerate(PARTS[:-1], 1):
            with lose_in_gateways(mesh):
                session.send(number, part[:50_000], ends=False)
            session.send(number, part[50_000:], ends=False)
            wait_for_parts(session, number, count)
        session.send(number, PARTS[-1])
        found = session.finish(number)
        (received,) = server.take_results()

    assert found["body"] == received["body"] == summarize(b"".join(PARTS))
    assert found["blocks"][-1] == [("grpc-status", "0")]


@contextmanager
def replace_gateways(mesh):
    with lose_in_gateways(mesh):
        pass
    yield


@contextmanager
def restart_relay(pod):
    pod.kill_relay()
    pod.start_relay()
    yield


LOSSES = {
    "gateways": (replace_gateways, ""),
    "datacenter": (lambda mesh: mesh.links["eks"].cut(), "source upstream_reset"),
    "calling-relay": (lambda mesh: restart_relay(mesh.caller), "source upstream_reset"),
    "serving-relay": (lambda mesh: restart_relay(mesh.server()), "source upstream_reset"),
}
"""The ways to lose a request's path, with the start of the error that its client gets."""


class Holder:
    """Scripts that keep the paths of their requests, and answer /once only after ``release`` is set."""

    def __init__(self):
        self.paths = queue.SimpleQueue()
        self.release = threading.Event()

    def answer_http(self, peer):
        self._hold(peer.read()["line"].split()[1])
        with suppress(ConnectionError):
            peer.send(response())

    def answer_http2(self, session, number):
        self._hold(dict(session.finish(number)["blocks"][0])[":path"])
        session.send(number, OK)

    def _hold(self, path):
        self.paths.put(path)
        if path == "/once":
            self.release.wait(WAIT_S)


@contextmanager
def post(port, protocol, path):
    """Send a request. Yield a function that waits for the response, and returns a proxy's error or nothing."""
    if protocol == "http":
        with connect(port) as peer:
            peer.send(request(f"POST {path}", body=b"abc"))
            yield lambda: (find_error(peer.read("POST")) or "").removeprefix("503 ")
    else:
        with open_session(port) as session:
            session.send(1, head("POST", path), b"abc")
            yield lambda: dict(session.finish(1)["blocks"][0]).get(ERROR_HEADER, "")


@pytest.mark.parametrize("protocol", ["http", "http2"])
@pytest.mark.parametrize("loss", LOSSES)
def test_request_that_has_arrived_is_never_repeated(mesh, loss, protocol):
    """The port retries and overflows, and both datacenters lead to the same server."""
    name = f"{loss}-{protocol}"
    lose, expected = LOSSES[loss]
    holder = Holder()
    mesh.rules["weights"][name] = {"eks": 1}
    with closing(Server() if protocol == "http" else Http2Server()) as server:
        server.script = getattr(holder, f"answer_{protocol}")
        send = partial(post, mesh.expose(name, protocol, {"overflow": (503,)}, eks=server.port, gke=server.port))

        with send(protocol, "/first") as read_error:  # a lane can resume only after its first round trip
            assert (read_error(), holder.paths.get(timeout=WAIT_S)) == ("", "/first")
        with send(protocol, "/once") as read_error:
            assert holder.paths.get(timeout=WAIT_S) == "/once"
            with lose(mesh):
                holder.release.set()
                error = read_error()
        mesh.wait_for_states(name, eks="ready")
        with send(protocol, "/later") as read_error:
            assert read_error() == ""

    assert error.partition("_before")[0] == expected
    assert (holder.paths.get(timeout=WAIT_S), holder.paths.empty()) == ("/later", True)
