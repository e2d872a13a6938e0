"""Run HTTP/1 exchanges directly and through the proxies, and compare what both ends read."""

import socket
import struct
import threading
import time
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

import pytest
from datapath.http_cases import CHUNKED, ENVOY_REQUEST_HEADERS, MEGABYTE, SAME
from datapath.http_differences import DIFFERENT, UPGRADE
from datapath.http_wire import Server, build, chunk, connect, exchange, find_error, request, response, summarize, talk
from datapath.mesh import WAIT_S

LARGE = MEGABYTE * 50
PAUSE_S = 1.5
"""Longer than the second for which Envoy by default lets a closing connection wait for its reader."""


class Paths(NamedTuple):
    """A server, and the ports that lead to it through the proxies."""

    server: Server
    http: int
    tcp: int

    def compare(self, client, script):
        """Require the same results directly and through the HTTP port, and return them."""
        direct = talk(self.server, self.server.port, client, script)
        assert talk(self.server, self.http, client, script) == direct
        return direct

    def contrast(self, client, script):
        """Require the same results directly and through the TCP port. Return them, and those of the HTTP port."""
        direct = talk(self.server, self.server.port, client, script)
        assert talk(self.server, self.tcp, client, script) == direct
        return direct, talk(self.server, self.http, client, script)


@pytest.fixture(scope="module")
def paths(each_mesh):
    with closing(Server()) as server:
        yield Paths(
            server, each_mesh.expose("web", "http", eks=server.port), each_mesh.expose("raw", "tcp", eks=server.port)
        )


def echo_line(peer):
    received = peer.read()
    peer.send(response(body=received["line"].encode()))
    return received


def switch(peer):
    """Accept an upgrade or a CONNECT, and return the request's head."""
    head = peer.read_head()
    offers = [each for each in head["headers"] if each.startswith("Upgrade")]
    peer.send(response("101 Switching", UPGRADE, *offers, body=None) if offers else response(body=None))
    return head


def offer(protocol):
    if protocol == "CONNECT":
        return build("CONNECT db:5432 HTTP/1.1", "Host: db:5432")
    return request("GET /", UPGRADE, f"Upgrade: {protocol}")


@pytest.mark.parametrize("name", SAME)
def test_exchange_is_the_same(paths, name):
    direct = exchange(paths.server, paths.server.port, SAME[name])
    assert direct["requests"] == 1
    assert exchange(paths.server, paths.http, SAME[name]) == direct


@pytest.mark.parametrize("name", DIFFERENT)
def test_exchange_differs_as_documented_and_not_on_tcp(paths, name):
    case, expected = DIFFERENT[name]
    direct = exchange(paths.server, paths.server.port, case)
    proxied = exchange(paths.server, paths.http, case)
    assert {part: value for part, value in proxied.items() if direct.get(part) != value} == expected
    assert exchange(paths.server, paths.tcp, case) == direct


@pytest.mark.parametrize("is_chunked", [False, True])
def test_50_megabytes_arrive_in_both_directions(paths, is_chunked):
    framing, body = (CHUNKED, chunk(LARGE)) if is_chunked else (f"Content-Length: {len(LARGE)}", LARGE)

    def client(peer):
        peer.send(request("PUT /", framing) + body)
        return peer.read("PUT")

    def script(peer):
        received = peer.read()
        peer.send(response("200 OK", framing, body=None) + body)
        return received

    answer, (received,) = paths.compare(client, script)
    assert answer["body"] == received["body"] == summarize(LARGE)


def test_pipelined_requests_keep_their_order(paths):
    def client(peer):
        peer.send(b"".join(request(f"POST /{number}", body=MEGABYTE[: number * 999]) for number in range(30)))
        return [peer.read("POST") for _ in range(30)]

    answers, _ = paths.compare(client, echo_line)
    assert answers[29]["body"] == b"POST /29 HTTP/1.1"


@pytest.mark.parametrize("interim", ["100 Continue", "102 Processing", "103 Early Hints"])
def test_interim_response_comes_from_the_server(paths, interim):
    def client(peer):
        peer.send(request("PUT /", "Expect: 100-continue", "Content-Length: 3"))
        first = peer.read("PUT")
        peer.send(b"abc")
        return first, peer.read("PUT")

    def script(peer):
        head = peer.read_head()
        peer.send(response(interim, "Link: </a>", body=None))
        received = peer.read_rest(head)
        peer.send(response())
        return received

    (first, _), _ = paths.compare(client, script)
    assert first["line"] == f"HTTP/1.1 {interim}"


def test_server_can_refuse_a_body_before_it_is_sent(paths):
    def client(peer):
        peer.send(request("PUT /", "Expect: 100-continue", f"Content-Length: {len(LARGE)}"))
        return peer.read("PUT")

    def script(peer):
        head = peer.read_head()
        peer.send(response("413 Too large"))
        return peer.read_rest(head)

    answer, _ = paths.compare(client, script)
    assert answer["line"] == "HTTP/1.1 413 Too large"


def test_both_bodies_stream_at_the_same_time(paths):
    def client(peer):
        peer.send(request("POST /", CHUNKED) + b"1\r\na\r\n")
        head = peer.read_head()
        first = peer.read_exactly(6)
        peer.send(chunk(b"b"))
        return first, peer.read_rest(head, "POST")

    def script(peer):
        head = peer.read_head()
        peer.send(response("200 OK", CHUNKED, body=None) + peer.read_exactly(6))
        received = peer.read_rest(head)
        peer.send(chunk(received["body"]))
        return received

    (first, rest), _ = paths.compare(client, script)
    assert (first, rest["body"]) == (b"1\r\na\r\n", b"b")


@pytest.mark.parametrize(
    "sent",
    [request("PUT /", body=MEGABYTE)[:-1], *(request("PUT /", CHUNKED) + chunk(MEGABYTE)[:end] for end in (-9, -5))],
    ids=["length", "in a chunk", "no last chunk"],
)
def test_aborted_upload_never_looks_complete(paths, sent):
    started = threading.Semaphore(0)

    def client(peer):
        peer.send(sent)
        assert started.acquire(timeout=WAIT_S)

    def script(peer):
        started.release()
        return peer.read()

    _, (received,) = paths.compare(client, script)
    assert received["body"] is None


def test_server_notices_a_client_that_leaves(paths):
    def client(peer):
        peer.send(request())
        return peer.read_head()["line"]

    def script(peer):
        peer.read()
        peer.send(response("200 OK", CHUNKED, body=None))
        return peer.file.read()

    assert paths.compare(client, script) == ("HTTP/1.1 200 OK", [b""])


def test_headers_of_envoy_set_no_timeout(paths):
    def client(peer):
        own = [each.replace("x-envoy", "x-meshkit-envoy") for each in ENVOY_REQUEST_HEADERS]
        peer.send(request("GET /", *ENVOY_REQUEST_HEADERS, *own, "grpc-timeout: 1m", "Content-Type: application/grpc"))
        return peer.read("GET")

    def script(peer):
        peer.read()
        time.sleep(0.1)  # the headers ask for 1 ms
        peer.send(response("503 Busy"))

    answer, calls = paths.compare(client, script)
    assert (answer["line"], len(calls)) == ("HTTP/1.1 503 Busy", 1)


@pytest.mark.parametrize("protocol", ["websocket", "WebSocket", "SPDY/3.1", "tcp", "my-own/1", "CONNECT"])
def test_tunnel_carries_bytes_in_both_directions(paths, protocol):
    def client(peer):
        peer.send(offer(protocol))
        head = peer.read_head()
        greeting = peer.read_exactly(5)
        peer.send(MEGABYTE)
        return head, greeting, summarize(peer.file.read())

    def script(peer):
        head = switch(peer)
        peer.send(b"hello")
        peer.send(peer.read_exactly(len(MEGABYTE)))
        peer.close()
        return head

    (_, greeting, echoed), _ = paths.compare(client, script)
    assert (greeting, echoed) == (b"hello", summarize(MEGABYTE))


def test_difference_half_close_drops_the_last_bytes_for_a_slow_server(paths):
    def client(peer):
        peer.send(offer("tcp"))
        peer.read_head()
        peer.send(MEGABYTE * 2)

    def script(peer):
        switch(peer)
        peer.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        size = 0
        while part := peer.file.read(1 << 16):
            size += len(part)
            time.sleep(0.02)  # a slow reader
        return size

    (_, (direct,)), (_, (proxied,)) = paths.contrast(client, script)
    assert proxied < direct == 2 * len(MEGABYTE)


def test_paused_readers_get_the_end_of_a_closing_connection(paths):
    """Among these sizes, some end in the buffer of each proxy while their reader pauses."""
    sizes = range(100_000, 1_500_000, 50_000)
    kinds = {"length": ["Connection: close"], "close": ["Connection: close"], "tunnel": [UPGRADE, "Upgrade: tcp"]}

    def script(peer):
        _, kind, size = peer.read()["line"].split()[1].split("/")
        heads = {
            "length": response("200 OK", f"Content-Length: {size}", "Connection: close", body=None),
            "close": response("200 OK", "Connection: close", body=None),
            "tunnel": response("101 Switching", *kinds["tunnel"], body=None),
        }
        peer.send(heads[kind] + LARGE[: int(size)])
        peer.close()

    paths.server.script = script
    with ExitStack() as stack:
        peers = {(kind, size): stack.enter_context(connect(paths.http)) for kind in kinds for size in sizes}
        for (kind, size), peer in peers.items():
            peer.send(request(f"GET /{kind}/{size}", *kinds[kind]))
        heads = {case: peer.read_head() for case, peer in peers.items()}
        time.sleep(PAUSE_S)
        cut = [
            (kind, size)
            for (kind, size), peer in peers.items()
            if (summarize(peer.file.read()) if kind == "tunnel" else peer.read_rest(heads[kind, size], "GET")["body"])
            != summarize(LARGE[:size])
        ]
    assert paths.server.take_results() == [None] * len(peers)
    assert cut == []


def test_difference_half_close_ends_a_request(paths):
    started = threading.Semaphore(0)

    def client(peer):
        peer.send(request("PUT /", body=b"abc"))
        assert started.acquire(timeout=WAIT_S)
        peer.socket.shutdown(socket.SHUT_WR)
        return peer.read("PUT")["line"]

    def script(peer):
        peer.read()
        started.release()
        peer.file.read()
        with suppress(ConnectionError):
            peer.send(response("201 Created"))

    (direct, _), (proxied, _) = paths.contrast(client, script)
    assert (direct, proxied) == ("HTTP/1.1 201 Created", "")


@pytest.mark.parametrize("first", ["client", "server"])
def test_difference_half_close_ends_a_tunnel(paths, first):
    def finish(peer, side):
        if side == first:
            peer.socket.shutdown(socket.SHUT_WR)
        received = b""
        with suppress(ConnectionError):
            received = peer.file.read()
            if side != first:
                peer.send(b"last words")
        peer.close()
        return received

    def client(peer):
        peer.send(offer("websocket"))
        peer.read_head()
        return finish(peer, "client")

    def script(peer):
        switch(peer)
        return finish(peer, "server")

    direct, proxied = paths.contrast(client, script)
    assert direct == ((b"last words", [b""]) if first == "client" else (b"", [b"last words"]))
    assert proxied == (b"", [b""])


def respond_early(peer):
    head = peer.read_head()
    peer.send(response("202 Accepted"))
    return peer.read_rest(head)["body"]


def test_difference_early_response_ends_the_upload(paths):
    def client(peer):
        peer.send(request("PUT /", "Content-Length: 3"))
        answer = peer.read("PUT")
        with suppress(ConnectionError):
            peer.send(b"abc")
        return answer["line"]

    assert paths.contrast(client, respond_early) == (
        ("HTTP/1.1 202 Accepted", [b"abc"]),
        ("HTTP/1.1 202 Accepted", [None]),
    )


def test_early_response_survives_a_running_upload(paths):
    sent = request("PUT /", body=MEGABYTE * 20)

    def client(peer):
        with suppress(ConnectionError):
            peer.send(sent)
        answer = peer.read("PUT")
        return find_error(answer) or answer["line"]

    assert {talk(paths.server, paths.http, client, respond_early)[0] for _ in range(20)} == {"HTTP/1.1 202 Accepted"}


def test_difference_interim_responses_after_the_first_are_dropped(paths):
    def client(peer):
        peer.send(request())
        statuses = []
        while "200" not in statuses:
            statuses.append(peer.read("GET")["line"][9:12])
        return statuses

    def script(peer):
        peer.read()
        peer.send(response("103 Early Hints", body=None) * 2 + response())

    (direct, _), (proxied, _) = paths.contrast(client, script)
    assert (direct, proxied) == (["103", "103", "200"], ["103", "200"])


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        (request(), response("200 OK", "Connection: close", body=None)),
        (offer("websocket"), response("101 Switching", UPGRADE, "Upgrade: websocket", body=None)),
    ],
    ids=["body without framing", "tunnel"],
)
def test_difference_reset_of_a_server_looks_like_its_close(paths, sent, answer):
    """Only a length or chunks show the abort, as the cases in SAME verify."""
    has_head = threading.Semaphore(0)

    def client(peer):
        peer.send(sent)
        head = peer.read_head()
        has_head.release()
        with suppress(ConnectionResetError):
            return peer.file.read() if "101" in head["line"] else peer.read_rest(head, "GET")["body"]
        return None

    def script(peer):
        peer.read()
        peer.send(answer + b"part")
        assert has_head.acquire(timeout=WAIT_S)
        peer.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        peer.close()

    (direct, _), (proxied, _) = paths.contrast(client, script)
    assert (direct, proxied) == (None, b"part")


def test_difference_connection_of_a_client_is_not_that_of_the_server(paths):
    def client(peer):
        lines = []
        for _ in range(2):
            with suppress(ConnectionError):
                peer.send(request())
            lines.append(peer.read("GET")["line"])
        return lines

    def script(peer):
        peer.read()
        peer.send(response("200 OK", "Connection: close"))
        peer.close()

    (direct, _), (proxied, _) = paths.contrast(client, script)
    assert (direct, proxied) == (["HTTP/1.1 200 OK", ""], ["HTTP/1.1 200 OK"] * 2)
