"""Run HTTP/2 streams directly and through the proxies, and compare what both ends read."""

import subprocess
import threading
from contextlib import closing, suppress
from typing import NamedTuple

import pytest
from datapath import http_cases
from datapath.http2_wire import DATE, OK, Http2Server, head, open_session
from datapath.http_cases import MEGABYTE
from datapath.http_wire import summarize
from datapath.mesh import WAIT_S
from h2.errors import ErrorCodes

from linux_only import require_programs
from meshkit.services.expose.pod.proxy_names import ERROR_HEADER, SERVICE_HEADER

GRPC = ("content-type", "application/grpc")
CALL = head("POST", "/shop.Cart/Add", GRPC, ("te", "trailers"))
DONE = (("grpc-status", "0"),)
MESSAGE = b"\0\0\0\0\2hi"


def split(line):
    name, _, value = line.partition(": ")
    return name.lower(), value


def both_ways(*headers):
    return [head("GET", "/", *headers)], [(*OK, *headers)]


ANSWER = [OK, b"ok"]
SAME = {
    **{f"method {each}": ([head(each)], ANSWER) for each in http_cases.METHODS.split()},
    **{f"target {each}": ([head("GET", each)], ANSWER) for each in (*http_cases.TARGETS, "/José?name=José")},
    **{
        f"header {each}": ([head("GET", "/", split(each))], ANSWER)
        for each in http_cases.REQUEST_HEADERS
        if not each.startswith("Connection")
    },
    **{f"response header {each}": ([head()], [(*OK, split(each))]) for each in http_cases.RESPONSE_HEADERS},
    **{f"status {each}": ([head()], [((":status", each), DATE)]) for each in ("204", "304", "429", "503", "999")},
    **{f"body of {n}": ([head("PUT"), MEGABYTE[:n]], [OK, MEGABYTE[:n]]) for n in http_cases.SIZES},
    **{f"{n} headers": both_ways(*map(split, http_cases.list_headers(n))) for n in (101, 2000)},
    **{f"header of {n}": both_ways(("x-a", "a" * n)) for n in (16_384, 65_000)},
    "headers of 200 KB": both_ways(*map(split, http_cases.list_headers(25, 8000))),
    "repeated header": both_ways(("x-a", "2"), ("x-a", "1")),
    "scheme https": ([((":scheme", "https"), *(each for each in head() if each[0] != ":scheme"))], ANSWER),
    "GET with a body": ([head(), b"abc"], ANSWER),
    "HEAD": ([head("HEAD")], [(*OK, ("content-length", "7"))]),
    "trailers": ([head("POST"), b"a", (("x-sum", "1"),)], [OK, b"b", (("x-sum", "2"),)]),
    "early hints": ([head()], [((":status", "103"), DATE, ("link", "</a>")), *ANSWER]),
    "unary call": ([CALL, MESSAGE], [(*OK, GRPC), MESSAGE, DONE]),
    "stream from the client": ([CALL, *[MESSAGE] * 100], [(*OK, GRPC), MESSAGE, DONE]),
    "stream from the server": ([CALL, MESSAGE], [(*OK, GRPC), *[MESSAGE] * 100, DONE]),
    "metadata": (
        [
            (*CALL, ("a-bin", "AAE"), ("a-bin", "/w=="), ("grpc-encoding", "gzip"), ("grpc-timeout", "99999999H")),
            MESSAGE,
        ],
        [(*OK, GRPC, ("b-bin", "AAE")), MESSAGE, (*DONE, ("grpc-status-details-bin", "A" * 9000))],
    ),
    **{
        f"gRPC status {code}": ([CALL, MESSAGE], [(*OK, GRPC, ("grpc-status", str(code)), ("grpc-message", "a%20b"))])
        for code in (*range(17), 99)
    },
}


class Paths(NamedTuple):
    """A server, and the ports that lead to it through the proxies."""

    server: Http2Server
    http2: int
    grpc: int
    tcp: int

    def talk(self, port, client, script, **options):
        self.server.script = script
        with open_session(port, **options) as session:
            return client(session), self.server.take_results()

    def compare(self, client, script, **options):
        """Require the same results directly and through both HTTP/2 ports, and return them."""
        direct = self.talk(self.server.port, client, script, **options)
        assert self.talk(self.http2, client, script, **options) == direct
        assert self.talk(self.grpc, client, script, **options) == direct
        return direct

    def contrast(self, client, script, **options):
        """Require the same results directly and through the TCP port. Return them, and those of the gRPC port."""
        direct = self.talk(self.server.port, client, script, **options)
        assert self.talk(self.tcp, client, script, **options) == direct
        return direct, self.talk(self.grpc, client, script, **options)


@pytest.fixture(scope="module")
def paths(each_mesh):
    with closing(Http2Server()) as server:
        yield Paths(server, *(each_mesh.expose(each, each, eks=server.port) for each in ("http2", "grpc", "tcp")))


def ask(*parts):
    """Return a client that sends these parts, and reads the response."""

    def client(session):
        number = session.h2.get_next_available_stream_id()
        session.send(number, *parts)
        return session.finish(number)

    return client


def respond(*parts):
    """Return a script that reads a request, and sends these parts if the request is whole."""

    def script(session, number):
        received = session.finish(number)
        if received["end"] == "whole":
            session.send(number, *parts)
        return received

    return script


@pytest.mark.parametrize("name", SAME)
def test_stream_is_the_same(paths, name):
    sent, answer = SAME[name]
    found, (received,) = paths.compare(ask(*sent), respond(*answer))
    assert found["end"] == received["end"] == "whole"


def test_50_megabytes_arrive_in_both_directions(paths):
    large = MEGABYTE * 50
    found, (received,) = paths.talk(paths.http2, ask(head("PUT"), large), respond(OK, large))
    assert found["body"] == received["body"] == summarize(large)


@pytest.mark.parametrize(
    "headers",
    [
        (*CALL, ("grpc-timeout", "1n")),
        ((":method", "CONNECT"), (":authority", "db:5432")),
        head("CONNECT", "/chat", (":protocol", "websocket")),
    ],
    ids=["gRPC", "CONNECT", "WebSocket"],
)
def test_both_ends_of_a_stream_take_turns(paths, headers):
    def play(session, number):
        for turn in range(1, 20):
            session.send(number, MESSAGE, ends=False)
            session.wait(lambda turn=turn: len(session.streams[number].body) >= turn * len(MESSAGE))

    def client(session):
        number = session.start(headers)
        session.wait(lambda: session.streams[number].blocks)
        play(session, number)
        session.send(number, b"")
        return session.finish(number)

    def script(session, number):
        session.send(number, OK, ends=False)
        play(session, number)
        return respond(b"last")(session, number)

    found, _ = paths.compare(client, script)
    assert found["body"] == MESSAGE * 19 + b"last"


@pytest.mark.parametrize(
    ("count", "send"),
    [
        (100, lambda h2, number: h2.send_data(number, b"")),
        (2000, lambda h2, _: h2.ping(bytes(8))),
        (500, lambda h2, number: h2.prioritize(number, weight=7)),
    ],
    ids=["empty data", "pings", "priorities"],
)
def test_many_small_frames_end_no_connection(paths, count, send):
    def client(session):
        number = session.start(head("POST"))
        for _ in range(count):
            send(session.h2, number)
        session.send(number, b"a")
        return session.finish(number)

    assert paths.compare(client, respond(*ANSWER))[0]["body"] == b"ok"


def test_difference_malformed_flood_of_window_updates_ends_the_connection(paths):
    started = threading.Semaphore(0)

    def script(session, number):
        started.release()
        return respond(*ANSWER)(session, number)

    def client(session):
        number = session.start(head("POST"))
        assert started.acquire(timeout=WAIT_S)
        for _ in range(50):
            session.h2.increment_flow_control_window(1, number)
        with suppress(EOFError, ConnectionError):
            session.send(number, b"a")
            return session.finish(number)["end"]
        return "closed"

    (direct, _), (proxied, _) = paths.contrast(client, script)
    assert (direct, proxied) == ("whole", "closed")


def test_one_connection_carries_more_streams_than_envoy_allows_by_default(paths):
    def client(session):
        session.finish(session.start(head(), ends=True))  # now the other end's settings are known
        numbers = [session.start(head("POST")) for _ in range(1100)]
        for number in numbers:
            session.send(number, b"")
        return {session.finish(number)["end"] for number in numbers}

    ends, requests = paths.talk(paths.http2, client, respond(*ANSWER))
    assert (ends, len(requests)) == ({"whole"}, 1101)


def test_calls_that_are_canceled_before_their_response_end_no_connection(paths):
    started = threading.Semaphore(0)

    def client(session):
        for _ in range(600):
            number = session.start(CALL)
            assert started.acquire(timeout=WAIT_S)
            session.reset(number, ErrorCodes.CANCEL)
        return session.finish(session.start(CALL, ends=True))["end"]

    def script(session, number):
        started.release()
        return respond(OK)(session, number)["end"].split()[0]

    assert paths.talk(paths.grpc, client, script) == ("whole", ["reset"] * 600 + ["whole"])


@pytest.mark.parametrize(
    "parts",
    [
        [head("GET", "/ HTTP/1.1\r\nx-a: 1")],
        [head("GET /a HTTP/1.1\r\nx-a:", "/")],
        [head("GET", "/", ("x-a", "1\r\nx-b: 2"))],
        [head("POST", "/", ("transfer-encoding", "chunked")), b"0\r\n\r\n"],
        [head("POST", "/", ("content-length", "0")), b"GET /hidden HTTP/1.1\r\n\r\n"],
        [head("POST", "/", ("content-length", "9")), b"a"],
    ],
    ids=["path", "method", "value", "chunks", "long body", "short body"],
)
def test_request_that_could_smuggle_another_is_refused_alone(paths, parts):
    def client(session):
        return ask(*parts)(session)["end"], ask(head("GET", "/next"))(session)["end"]

    (first, second), requests = paths.talk(paths.http2, client, respond(*ANSWER))
    assert (first.split()[0], second) == ("reset", "whole")
    assert [dict(each["blocks"][0])[":path"] for each in requests if each["end"] == "whole"] == ["/next"]


def test_client_cannot_set_the_service_header(paths):
    own = (SERVICE_HEADER, "status")
    proxied = paths.talk(paths.http2, ask(head("POST", "/", own), b"a", (own, *DONE)), respond(*ANSWER))
    assert proxied == paths.talk(paths.server.port, ask(head("POST"), b"a", DONE), respond(*ANSWER))


def test_difference_headers_cookies_are_joined_and_host_is_removed(paths):
    sent = head("GET", "/", ("cookie", "a=1"), ("cookie", "b=2"), ("host", "web"))
    _, (_, (received,)) = paths.contrast(ask(sent), respond(*ANSWER))
    assert received["blocks"][0][4:] == [("cookie", "a=1; b=2")]


def test_difference_target_asterisk_is_refused(paths):
    _, (found, requests) = paths.contrast(ask(head("OPTIONS", "*")), respond(*ANSWER))
    assert (dict(found["blocks"][0])[ERROR_HEADER], requests) == ("source absolute_path_rejected", [])


def abort(session, number, *headers):
    session.finish(number)
    session.send(number, (*OK, *headers), b"part", ends=False)
    session.reset(number, ErrorCodes.INTERNAL_ERROR)


def test_internal_error_of_a_server_arrives(paths):
    (direct, _), (proxied, _) = paths.contrast(ask(CALL), abort)
    assert direct["end"] == proxied["end"] == "reset 2"


def test_difference_reset_of_a_client_loses_its_code(paths):
    def client(session):
        number = session.start(CALL)
        session.wait(lambda: session.streams[number].blocks)
        session.reset(number, ErrorCodes.CANCEL)

    def script(session, number):
        session.send(number, OK, ends=False)
        return session.finish(number)["end"]

    assert paths.contrast(client, script) == ((None, ["reset 8"]), (None, ["reset 2"]))


@pytest.mark.parametrize("headers", [(), (("content-length", "9"),)])
def test_curl_notices_reset_of_a_response(paths, headers):
    def script(session, number):
        session.send(number, (*OK, *headers), b"part", ends=False)
        assert has_part.acquire(timeout=WAIT_S)
        session.reset(number, ErrorCodes.INTERNAL_ERROR)

    def fails(port):
        require_programs("curl")
        command = ["curl", "-sN", "--noproxy", "*", "-m", str(WAIT_S), "--http2-prior-knowledge", f"127.0.0.1:{port}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as curl:
            assert curl.stdout.read(4) == b"part"
            has_part.release()
            assert paths.server.take_results() == [None]
            return curl.wait() != 0

    has_part = threading.Semaphore(0)
    paths.server.script = script
    assert [fails(port) for port in (paths.server.port, paths.tcp, paths.http2)] == [True, True, True]


@pytest.mark.parametrize("has_ended", [False, True])
def test_difference_early_response_is_cut_unless_the_client_has_ended_its_stream(paths, has_ended):
    """The proxy resets a stream that only the server has ended, and drops the data that waits for a window."""

    def client(session):
        return session.finish(session.start(CALL, ends=has_ended))["end"]

    def script(session, number):
        session.send(number, OK, MEGABYTE[:60_000], DONE)

    (direct, _), (proxied, _) = paths.contrast(client, script, window=100)
    assert (direct, proxied) == ("whole", "whole" if has_ended else "reset 2")
