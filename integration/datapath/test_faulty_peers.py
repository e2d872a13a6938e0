"""Verify that a faulty or denied peer harms no relay, reaches no application, and disturbs no other stream.

The tests speak the protocol of lanes themselves, with certificates of the mesh's own CA.
"""

import os
import re
import socket
import ssl
import threading
from collections import deque
from contextlib import ExitStack, chdir, contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest
from datapath.mesh import CALLER, NAMESPACE, Authority, Mesh, wait_for
from datapath.relays import list_sockets
from datapath.sockets import WAIT_S, Server, assert_open, receive

from fuzz.mutation import mutate
from meshkit.base.model.exposure import Place
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod import relay_control
from meshkit.services.expose.pod.proxy_names import SERVICE_HEADER
from meshkit.services.expose.pod.relay import frames
from meshkit.services.expose.pod.relay.frames import POSITION, POSITIONS, Request, encode
from meshkit.services.expose.pod.relay.lanes import LANE_BYTES
from meshkit.services.expose.pod.relay.relay_contract import RETIRE, SERVE
from meshkit.services.expose.pod.relay.relay_state import FULL_SHARE

FAULTY = Place("aks", "faulty")
BLOCKED = Place("aks", "blocked")
STRANGER = Place("aks", "stranger")
"""The ports list the first two as callers, but an intention denies the second."""

SERVING = Place("eks", NAMESPACE)
EXPIRED = timedelta(minutes=-1)
MALFORMED = encode(0)
HELLO = encode(frames.HELLO, bytes(frames.HELLO_FIELDS.size))
MAX_GROWTH_BYTES = 24 << 20
SMALL_MEMORY_BYTES = 96 << 20


class Port(NamedTuple):
    """An exposure, with its application and the port at which the real caller listens."""

    key: str
    application: Server
    listen: int


class Peer:
    """One end of a lane."""

    def __init__(self, connection):
        self.connection = connection
        self._parser = frames.FrameParser()
        self._frames = deque()

    def send(self, *parts):
        self.connection.sendall(b"".join(parts))

    def read(self):
        """Return the next frame that doesn't depend on timing, or None after the lane's end."""
        while not self._frames:
            try:
                data = self.connection.recv(1 << 16)
            except (ConnectionError, ssl.SSLError):
                return None
            if not data:
                return None
            ignored = (frames.CREDIT, frames.PING, frames.PONG, frames.RETIRE)
            self._frames.extend(each for each in self._parser.parse(data) if each[0] not in ignored)
        return self._frames.popleft()

    def read_rest(self):
        return list(iter(self.read, None))

    def read_hello(self):
        kind, payload = self.read()
        assert kind == frames.HELLO
        return frames.parse_hello(payload)

    def leave(self):
        """End the lane, and wait until the relay has closed it."""
        with suppress(OSError):  # the relay may have been first
            self.connection.shutdown(socket.SHUT_WR)
        assert receive(self.connection).ending != "TimeoutError"


class GuardedMesh(Mesh):
    """A mesh to whose serving relay tests can open their own lanes."""

    def add_port(self, name, protocol, callers=(CALLER, FAULTY, BLOCKED)):
        application = self.enter_context(Server())
        listen = self.expose(name, protocol, {"callers": callers}, eks=application.port)
        return Port(self.get_key(name), application, listen)

    def create_context(self, protocol, leaf):
        context = ssl.SSLContext(protocol)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.set_alpn_protocols([frames.ALPN])
        if leaf:
            file = self._folder / "peer.pem"
            file.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
            context.load_cert_chain(file)
        return context

    @contextmanager
    def dial_with(self, leaf):
        context = self.create_context(ssl.PROTOCOL_TLS_CLIENT, leaf)
        address = ("127.0.0.1", self.server().ports["MESH_PORT"])
        with socket.create_connection(address, WAIT_S) as plain, context.wrap_socket(plain) as connection:
            yield Peer(connection)

    @contextmanager
    def dial(self, place):
        """Yield a lane of an identity, with the relay's greeting in ``hello``."""
        with self.dial_with(self.authority.issue(place)) as peer:
            peer.hello = peer.read_hello()
            yield peer


def shut_down(connection):
    with suppress(OSError):
        socket.socket.shutdown(connection, socket.SHUT_RDWR)


class FaultyGateway(Server):
    """Answers the caller's lanes itself, and passes the agent's polls on. ``received`` has the kinds of all frames."""

    def __init__(self, mesh, leaf, greeting=HELLO):
        super().__init__()
        self.answer = b""
        self.received = []
        self._mesh = mesh
        self._link = mesh.links["eks"]
        self._context = mesh.create_context(ssl.PROTOCOL_TLS_SERVER, leaf)
        self._greeting = greeting

    def __enter__(self):
        self._start(self._serve)
        self.callback(self._use, self._link)
        self._use(self)
        self._end_free_lanes()
        return self

    def _use(self, link):
        self._mesh.links["eks"] = link
        self._mesh.apply()

    def _end_free_lanes(self):
        """Let the caller close its lanes through the real gateways, except for that of the bystander."""

        def has_ended():
            with chdir(self._mesh.server().folder):
                relay_control.read_status(RETIRE)
                relay_control.read_status(SERVE)
            return len(list_sockets(self._mesh.caller, f"dport = :{self._link.port}")) == 1

        wait_for(has_ended, "the end of the free lanes")

    def _start(self, function, *arguments):
        def run():
            with suppress(OSError):
                function(*arguments)

        threading.Thread(target=run, daemon=True).start()

    def _serve(self):
        while True:
            self._start(self._dispatch, self.accept())

    def _dispatch(self, client):
        if frames.ALPN.encode() in client.recv(1 << 14, socket.MSG_PEEK):
            with self._context.wrap_socket(client, server_side=True) as connection:
                self.callback(shut_down, connection)
                self._answer(Peer(connection))
        else:
            with client, socket.create_connection(("127.0.0.1", self._link.port), WAIT_S) as server:
                self._start(self._copy, server, client)
                self._copy(client, server)

    def _answer(self, peer):
        peer.send(self._greeting)
        for kind, _ in iter(peer.read, None):
            self.received.append(kind)
            if kind == frames.OPEN:
                peer.send(self.answer)

    def _copy(self, source, target):
        try:
            while data := source.recv(1 << 16):
                target.sendall(data)
        finally:
            target.shutdown(socket.SHUT_RDWR)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with GuardedMesh(tmp_path_factory.mktemp("mesh")) as made:
        made.intentions.insert(0, (get_identity(BLOCKED), "deny"))
        yield made


@pytest.fixture(scope="module")
def database(mesh):
    """Return a TCP port whose application accepts only the connections that a test expects."""
    return mesh.add_port("database", "tcp")


@pytest.fixture(scope="module")
def sink(mesh):
    """Return a TCP port whose connections stay in the application's backlog."""
    return mesh.add_port("sink", "tcp")


@pytest.fixture(scope="module")
def web(mesh):
    return mesh.add_port("web", "http")


@pytest.fixture(scope="module")
def private(mesh):
    """Return a TCP port and an HTTP port that only the real caller may use."""
    return {protocol: mesh.add_port(f"private-{protocol}", protocol, (CALLER,)) for protocol in ("tcp", "http")}


@pytest.fixture(autouse=True)
def bystander(mesh, database):
    """Yield both ends of the real caller's connection. After the test, it must work, and so must a new one."""
    pair = database.application.open_pair(database.listen)
    yield pair
    assert_open(*pair)
    assert_unreached(database)
    for each in (*pair, *database.application.open_pair(database.listen)):
        each.close()
    for pod in mesh.pods.values():
        assert pod.relay.poll() is None
        assert '"event": "bug"' not in (log := pod.read_log()), log[-3000:]


def assert_unreached(*ports):
    assert not any(each.application.has_new_connection() for each in ports)


def create_request(key, **fields):
    first = Request(os.urandom(16), b"", 0, 0, 0, is_known=False, is_http=False, key=key, client="127.0.0.1")
    return first._replace(**fields)


def encode_open(request, data=b""):
    return encode(frames.OPEN, request.encode()) + encode(frames.DATA, data)


def draw_frames(chance, key):
    """Return frames in any order, most of them well-formed."""
    numbers = (0, 0, 0, 1, 5, 1 << 20, (1 << 32) - 1)
    request = create_request(
        chance.choice((key, key, "other.1", "")),
        stream_id=bytes([chance.randrange(200)]) * 16,
        is_http=chance.random() < 0.2,
        is_known=chance.random() < 0.2,
        turn=chance.choice(numbers),
        received=chance.choice(numbers),
    )
    payloads = {
        frames.OPEN: request.encode(),
        frames.DATA: chance.randbytes(chance.choice((0, 1, 5, 20_000))),
        frames.RESET: chance.choice(list(frames.Reason)).encode(),
        frames.CREDIT: POSITIONS.pack(chance.choice(numbers), chance.choice((0, (1 << 64) - 1))),
        frames.RESUMED: POSITION.pack(chance.choice(numbers)),
    }
    usual = (frames.DATA, frames.END, frames.RESET, frames.CREDIT)
    kinds = chance.choices((*range(frames.OPEN, frames.RETIRE + 1), *usual * 3, frames.OPEN), k=chance.randint(1, 6))
    return [encode(kind, payloads.get(kind, b"") if chance.random() < 0.9 else chance.randbytes(9)) for kind in kinds]


def count_protocol_errors(pod):
    return pod.read_log().count('"event": "protocol_error"')


def read_memory(pod, field):
    status = Path(f"/proc/{pod.relay.pid}/status").read_text()
    return int(re.search(rf"{field}:\s*(\d+) kB", status)[1]) << 10


def flood(mesh, bystander, batch, count, first=b""):
    """Send a batch repeatedly, and read nothing. Return whether the relay has closed the lane."""
    before = read_memory(mesh.server(), "VmRSS")
    is_closed = False
    with mesh.dial(FAULTY) as peer:
        peer.send(first)
        for _ in range(count):
            try:
                peer.send(batch)
            except (ConnectionError, ssl.SSLError):
                is_closed = True
                break
            assert_open(*bystander)
        assert read_memory(mesh.server(), "VmHWM") - before < MAX_GROWTH_BYTES
    return is_closed


def send_request(peer, port, line, service):
    """Send an HTTP request on a stream that claims to be for an HTTP port."""
    head = f"{line} HTTP/1.1\r\nHost: web:80\r\n{SERVICE_HEADER}: {service}\r\n\r\n"
    peer.send(encode_open(create_request(port.key, is_http=True), head.encode()))
    assert peer.read() == (frames.OPENED, b"")


def read_status(peer):
    kind, payload = peer.read()
    assert kind == frames.DATA
    return int(payload.split()[1])


def call(port):
    """Return what a client of the real caller observes."""
    with suppress(ConnectionError), socket.create_connection(("127.0.0.1", port.listen), WAIT_S) as client:
        client.sendall(b"secret")
        found = receive(client)
        return found.size, found.ending
    return 0, "ConnectionResetError"


def test_correct_peer_reaches_application(mesh, database):
    with mesh.dial(FAULTY) as peer:
        peer.send(encode_open(create_request(database.key), b"question"), encode(frames.END))
        with database.application.accept() as server:
            assert receive(server).size == len(b"question")
            server.sendall(b"answer")
        expected = [(frames.OPENED, b""), (frames.DATA, b"answer"), (frames.END, b""), (frames.DONE, b"")]
        assert [peer.read() for _ in expected] == expected
        peer.send(encode(frames.DONE))


@pytest.mark.parametrize("seed", range(3))
def test_relay_survives_malformed_and_misplaced_frames(mesh, sink, seed):
    chance = Random(seed)  # noqa: S311 - test data
    errors = count_protocol_errors(mesh.server())
    for _ in range(100):
        start = encode_open(create_request(sink.key, stream_id=chance.randbytes(16)))
        data = b"".join([chance.choice((start, start, b"")), *draw_frames(chance, sink.key)])
        with mesh.dial(FAULTY) as peer:
            with suppress(ConnectionError, ssl.SSLError):
                peer.send(mutate(chance, [data]) if chance.random() < 0.3 else data)
            peer.leave()
    assert count_protocol_errors(mesh.server()) > errors


def test_data_beyond_credit_closes_lane(mesh, sink, bystander):
    first = encode_open(create_request(sink.key))
    assert flood(mesh, bystander, encode(frames.DATA, bytes(1 << 20)), 64, first)
    wait_for(lambda: "data beyond the end or the credit" in mesh.server().read_log(), "the protocol error")


def test_pings_without_reading_take_no_memory(mesh, bystander):
    assert not flood(mesh, bystander, encode(frames.PING) * (1 << 16), 48)


@pytest.mark.parametrize("is_known", [True, False], ids=["unknown streams", "refused streams"])
def test_opening_without_reading_closes_lane(mesh, bystander, is_known):
    start = encode(frames.OPEN, create_request("other.1", is_known=is_known, turn=int(is_known)).encode())
    batch = (start if is_known else start + encode(frames.RESET)) * 5000
    assert flood(mesh, bystander, batch, 200)


def test_unlimited_credit_without_reading_stops_application(mesh, database):
    before = read_memory(mesh.server(), "VmRSS")
    with mesh.dial(FAULTY) as peer:
        peer.send(encode_open(create_request(database.key)), encode(frames.CREDIT, POSITIONS.pack(0, 1 << 60)))
        with database.application.accept() as server:
            server.settimeout(1)
            with pytest.raises(TimeoutError):
                server.sendall(bytes(4 * MAX_GROWTH_BYTES))
            assert read_memory(mesh.server(), "VmHWM") - before < MAX_GROWTH_BYTES


@pytest.mark.parametrize("is_known", [True, False])
def test_another_identity_cannot_resume_stream(mesh, database, is_known):
    request = create_request(database.key)
    with mesh.dial(CALLER) as owner, mesh.dial(FAULTY) as other, mesh.dial(CALLER) as moved:
        owner.send(encode_open(request, b"a"))
        server = database.application.accept()
        assert (server.recv(1), owner.read()) == (b"a", (frames.OPENED, b""))
        again = encode_open(request._replace(instance=other.hello.instance, turn=1, is_known=is_known))
        other.send(again)
        if is_known:
            assert other.read() == (frames.UNKNOWN, b"")
        else:  # it gets a new stream of its own
            assert other.read() == (frames.RESUMED, POSITION.pack(0))
            database.application.accept().close()
        server.sendall(b"b")
        assert owner.read() == (frames.DATA, b"b")
        moved.send(again)
        assert moved.read() == (frames.RESUMED, POSITION.pack(1))


def test_late_first_open_is_no_error_and_reaches_no_application(mesh, database):
    request = create_request(database.key)
    errors = count_protocol_errors(mesh.server())
    with mesh.dial(FAULTY) as slow, mesh.dial(FAULTY) as moved:
        moved.send(encode_open(request._replace(instance=moved.hello.instance, turn=1)))
        server = database.application.accept()
        slow.send(encode_open(request, b"a"))
        slow.read_rest()
        moved.send(encode(frames.DATA, b"b"))
        assert server.recv(2) == b"b"
    assert count_protocol_errors(mesh.server()) == errors


@pytest.mark.parametrize("fault", ["another CA", "expired", "none"])
def test_invalid_certificate_is_refused(mesh, database, fault):
    leaves = {"another CA": Authority().issue(CALLER), "expired": mesh.authority.issue(CALLER, EXPIRED), "none": None}
    with mesh.dial_with(leaves[fault]) as peer:  # in TLS 1.3, the client's handshake ends before the server's check
        with suppress(ConnectionError, ssl.SSLError):
            peer.send(encode_open(create_request(database.key), b"a"))
        assert peer.read_rest() == []


@pytest.mark.parametrize("place", [BLOCKED, STRANGER], ids=str)
def test_denied_identity_reaches_no_tcp_port(mesh, database, place):
    with mesh.dial(place) as peer:
        peer.send(encode_open(create_request(database.key), b"a"))
        assert peer.read() == (frames.RESET, b"denied")


def test_denied_identity_leaves_no_stream_behind(mesh, database):
    request = create_request(database.key, outage_s=3600)
    with mesh.dial(STRANGER) as first, mesh.dial(STRANGER) as second:
        first.send(encode_open(request))
        assert first.read() == (frames.RESET, b"denied")
        first.leave()
        second.send(encode_open(request._replace(instance=second.hello.instance, turn=1, is_known=True)))
        assert second.read() == (frames.UNKNOWN, b"")


@pytest.mark.long
def test_idle_lanes_of_denied_identity_do_not_keep_others_out(tmp_path):
    def is_admitted():
        with mesh.dial(FAULTY) as peer:
            peer.send(encode_open(create_request(port.key)))
            return peer.read() == (frames.OPENED, b"")

    with GuardedMesh(tmp_path, memory_bytes=SMALL_MEMORY_BYTES) as mesh, ExitStack() as lanes:
        port = mesh.add_port("sink", "tcp")
        for _ in range(int(FULL_SHARE * SMALL_MEMORY_BYTES / LANE_BYTES) + 1):
            lanes.enter_context(mesh.dial(STRANGER))
        wait_for(is_admitted, "room for another identity's stream")


def test_allowed_identity_reaches_http_port(mesh, web):
    with mesh.dial(FAULTY) as peer:
        send_request(peer, web, "GET /", web.key)
        with web.application.accept() as server:
            assert server.recv(1 << 16).startswith(b"GET / HTTP/1.1")
            server.sendall(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
            assert read_status(peer) == 204


@pytest.mark.parametrize("place", [BLOCKED, STRANGER], ids=str)
def test_denied_identity_reaches_no_port_over_http(mesh, database, web, place):
    for port in (database, web):
        for line in ("GET /", "CONNECT web:80"):
            with mesh.dial(place) as peer:
                send_request(peer, port, line, port.key)
                assert read_status(peer) in (403, 404)
    assert_unreached(database, web)


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_header_of_another_port_grants_nothing(mesh, web, private, protocol):
    for line in ("GET /", "CONNECT web:80"):
        with mesh.dial(FAULTY) as peer:
            send_request(peer, web, line, private[protocol].key)
            assert read_status(peer) in (403, 404)
    assert_unreached(web, *private.values())


def test_http_port_takes_no_tcp_stream(mesh, web):
    with mesh.dial(FAULTY) as peer:
        peer.send(encode_open(create_request(web.key), b"GET / HTTP/1.0\r\n\r\n"))
        assert peer.read() == (frames.RESET, b"unknown_port")
    assert_unreached(web)


def test_caller_uses_server_with_right_certificate(mesh, sink):
    with FaultyGateway(mesh, mesh.authority.issue(SERVING)) as gateway:
        gateway.answer = encode(frames.OPENED) + encode(frames.DATA, b"abc") + encode(frames.END)
        assert call(sink) == (3, "end")


@pytest.mark.parametrize("fault", ["another SPIFFE ID", "another CA", "expired"])
def test_caller_sends_nothing_to_server_with_wrong_certificate(mesh, sink, fault):
    leaves = {
        "another SPIFFE ID": mesh.authority.issue(Place("eks", "other")),
        "another CA": Authority().issue(SERVING),
        "expired": mesh.authority.issue(SERVING, EXPIRED),
    }
    with FaultyGateway(mesh, leaves[fault]) as gateway:
        gateway.answer = encode(frames.OPENED) + encode(frames.END)
        assert call(sink) == (0, "ConnectionResetError")
    assert gateway.received == []


@pytest.mark.parametrize(
    "greeting", [MALFORMED, encode(frames.HELLO, b"short"), HELLO * 2], ids=["none", "short", "two"]
)
def test_caller_resets_client_after_malformed_greeting(mesh, sink, greeting):
    with FaultyGateway(mesh, mesh.authority.issue(SERVING), greeting):
        assert call(sink) == (0, "ConnectionResetError")


def test_caller_survives_malformed_and_misplaced_frames(mesh, sink):
    chance = Random(0)  # noqa: S311 - test data
    with FaultyGateway(mesh, mesh.authority.issue(SERVING)) as gateway:
        for _ in range(100):
            answer = [chance.choice((encode(frames.OPENED), b"")), *draw_frames(chance, sink.key), MALFORMED]
            gateway.answer = b"".join(answer)
            has_end = any(each.startswith(bytes([frames.END])) for each in answer)
            assert call(sink)[1] in (("ConnectionResetError", "end") if has_end else ("ConnectionResetError",))
    assert gateway.received.count(frames.OPEN) >= 50
