"""Verify that HTTP ports refuse ambiguous requests, and keep applications away from the proxies' own headers."""

from contextlib import closing, contextmanager, suppress

import pytest
from datapath import jwts
from datapath.http2_wire import head, open_session
from datapath.http_cases import CHUNKED, Exchange
from datapath.http_differences import UPGRADE
from datapath.http_wire import Server, build, chunk, connect, exchange, find_error, request, response, talk

from meshkit.services.expose.pod.envoy_http import KEPT, NO_RETRY_HEADER
from meshkit.services.expose.pod.envoy_routes import ATTEMPT_HEADER, FAIL_HEADER
from meshkit.services.expose.pod.proxy_names import SERVICE_HEADER

HIDDEN = request("GET /hidden")
AMBIGUOUS = {
    "length and chunks": request("POST /", "Content-Length: 4", CHUNKED) + chunk(HIDDEN),
    "chunks and length": request("POST /", CHUNKED, body=chunk() + HIDDEN),
    "two lengths": request("POST /", "Content-Length: 0", body=HIDDEN),
    "list of lengths": request("POST /", "Content-Length: 0, 40") + HIDDEN,
    **{f"length {each}": request("POST /", f"Content-Length: {each}") + HIDDEN for each in ("+1", "-1", "0x1", "1 1")},
    **{
        f"coding {each}": request("POST /", f"Transfer-Encoding: {each}") + chunk(HIDDEN)
        for each in ("identity", "xchunked", "chunked, identity", "chunked, chunked", '"chunked"', "\x0bchunked")
    },
    "two codings": request("POST /", CHUNKED, "Transfer-Encoding: identity") + chunk(HIDDEN),
    "space before the colon": request("POST /", "Transfer-Encoding : chunked") + chunk(HIDDEN),
    "null in a value": request("GET /", "X-A: a\0b"),
    "chunk size with 0x": request("POST /", CHUNKED) + b"0x1\r\na\r\n" + chunk() + HIDDEN,
    "chunk size that overflows": request("POST /", CHUNKED) + b"10000000000000001\r\na\r\n" + chunk() + HIDDEN,
    "CR in a chunk extension": request("POST /", CHUNKED) + b"1;a\rb\r\na\r\n" + chunk() + HIDDEN,
}
FOR_STATUS = request("GET /hidden", f"{SERVICE_HEADER}: status", "Connection: close")
PROTOCOLS = ("other", "websocket", "h2c", "H2C", "TLS/1.2")


@pytest.fixture(scope="module")
def server():
    with closing(Server()) as made:
        yield made


@pytest.fixture(scope="module")
def port(mesh, server):
    return mesh.expose("web", "http", eks=server.port)


@pytest.fixture(scope="module")
def strict(mesh):
    """Yield a server and its port for refused requests, whose first bytes can arrive after their test."""
    with closing(Server()) as made:
        yield made, mesh.expose("strict", "http", eks=made.port)


@pytest.fixture(scope="module")
def tunneled(mesh):
    """Yield the port of a server for tunnels, whose last bytes can arrive after their test."""
    with closing(Server()) as made:
        made.script = answer_all
        yield mesh.expose("tunneled", "http", eks=made.port)


@pytest.fixture(scope="module")
def guarded(mesh, server):
    """Return a port that requires JWTs, and a header with a valid one."""
    jwt, token = jwts.create()
    return mesh.expose("guarded", "http", {"jwt": jwt}, eks=server.port), f"Authorization: Bearer {token}"


def answer_all(peer):
    """Respond to each whole request with 200, as a server does that ignores upgrades."""
    received = peer.read()
    if received["body"] is not None:
        with suppress(ConnectionError):
            peer.send(response())
    return received


def send(server, port, data):
    """Return the first response, and the whole requests that the server has read until the connection ended."""

    def client(peer):
        peer.send(data)
        answer = peer.read("GET")
        with suppress(ConnectionError):
            peer.file.read()
        return answer

    answer, requests = talk(server, port, client, answer_all)
    return answer, [each for each in requests if each["body"] is not None]


@pytest.mark.parametrize("name", AMBIGUOUS)
def test_ambiguous_request_is_refused(strict, name):
    answer, requests = send(*strict, AMBIGUOUS[name] + request("GET /next", "Connection: close"))
    assert find_error(answer)[:10] in ("400 source", "501 source")
    assert [each for each in requests if each["line"] != "GET /next HTTP/1.1"] == []


@pytest.mark.parametrize(
    "headers",
    [
        [f"{SERVICE_HEADER}: status"],
        [f"{SERVICE_HEADER}: status/meshkit-proxy", f"{SERVICE_HEADER.upper()}: alive/a"],
        [f"Connection: {SERVICE_HEADER}", "TE: trailers"],
        [f"{ATTEMPT_HEADER}: 2", *(f"{each}: websocket" for each in KEPT.values())],
    ],
)
def test_client_cannot_set_the_headers_of_the_proxies(server, port, headers):
    seen = exchange(server, port, Exchange(request("GET /", *headers)))
    assert seen["response body"] == b"ok"
    assert [each for each in seen["request headers"] if each != "TE: trailers"] == ["Host: web"]


def test_service_header_is_removed_from_trailers(server, port):
    sent = request("POST /", CHUNKED) + chunk(b"a", trailers=[f"{SERVICE_HEADER}: status", "x-a: 1"])
    assert exchange(server, port, Exchange(sent))["request trailers"] == ["x-a: 1"]


def test_server_cannot_set_the_headers_of_the_proxies(server, port):
    seen = exchange(server, port, Exchange(response=response("200 OK", f"{FAIL_HEADER}: 1", f"{NO_RETRY_HEADER}: 1")))
    assert seen == exchange(server, port, Exchange())


@contextmanager
def require_no_other_route(mesh):
    """Require that the second proxy forwards each HTTP/1 request to the server. The agents' requests use HTTP/2."""

    def count_others():
        arrived, forwarded = (
            "http.destination.downstream_rq_http1_total",
            f"app.{mesh.get_key('tunneled')}.upstream_rq_total",
        )
        return sum(mesh.server().read_stats(arrived).values()) - sum(mesh.server().read_stats(forwarded).values())

    before = count_others()
    yield
    assert count_others() == before


@pytest.mark.parametrize("protocols", [*PROTOCOLS, "TLS/1.2, h2c", "h2c,TLS/1.2", "h2c,", "h2c, h2c", ",", ""])
def test_bytes_after_an_upgrade_reach_no_other_route(mesh, tunneled, protocols):
    """If only the first proxy saw a tunnel, the second one would route the hidden request by its service header."""
    with require_no_other_route(mesh), connect(tunneled) as peer:
        peer.send(request("GET /", UPGRADE, f"Upgrade: {protocols}") + FOR_STATUS)
        assert peer.file.read().startswith(b"HTTP/1.1 200 OK")


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("rest", [[FOR_STATUS], []], ids=["bytes", "no bytes"])
def test_tunnel_of_an_http2_client_reaches_no_other_route(mesh, tunneled, protocol, rest):
    with require_no_other_route(mesh), open_session(tunneled) as session:
        session.send(1, head("CONNECT", "/", (":protocol", protocol)), *rest)
        session.finish(1)
    with connect(tunneled) as peer:  # the proxies reuse no connection that was a tunnel
        peer.send(request())
        assert peer.read("GET")["body"] == b"ok"


def test_token_admits_a_request_and_a_websocket(server, guarded):
    port, token = guarded
    assert exchange(server, port, Exchange(request("GET /", token)))["response body"] == b"ok"
    switched = response("101 Switching", UPGRADE, "Upgrade: websocket", body=None)
    seen = exchange(
        server, port, Exchange(request("GET /", token, UPGRADE, "Upgrade: WebSocket"), switched, closes=True)
    )
    assert seen["response line"] == "HTTP/1.1 101 Switching"


@pytest.mark.parametrize("line", ["GET /", "MY_OWN /", "GET /#a", "CONNECT a:1"])
def test_request_without_a_token_is_refused(server, guarded, line):
    seen = exchange(server, guarded[0], Exchange(request(line)))
    assert (seen["requests"], seen["error"][:15]) == (0, "401 destination")


@pytest.mark.parametrize("status", ["200 OK", "400 Bad"])
def test_refused_websocket_carries_no_request_without_a_token(server, guarded, status):
    def script(peer):
        received = peer.read()
        peer.send(response(status))
        return received, peer.file.read()

    def client(peer):
        peer.send(request("GET /", guarded[1], UPGRADE, "Upgrade: websocket") + HIDDEN)
        return peer.read("GET")

    _, ((_, rest),) = talk(server, guarded[0], client, script)
    assert rest == b""


def test_difference_websocket_that_gets_200_loses_the_body_with_jwts(server, guarded):
    port, token = guarded
    seen = exchange(server, port, Exchange(request("GET /", token, UPGRADE, "Upgrade: websocket"), closes=True))
    assert seen["error"] == "200 destination websocket_handshake_unsuccessful"


@pytest.mark.parametrize(
    "lines",
    [("GET / HTTP/1.1", UPGRADE, f"Upgrade: {each}") for each in ("tcp", "websocket, tcp")]
    + [("CONNECT a:1 HTTP/1.1",)],
)
def test_difference_upgrade_other_than_websocket_is_refused_with_jwts(server, guarded, lines):
    port, token = guarded
    seen = exchange(server, port, Exchange(build(*lines, "Host: a:1", token) + HIDDEN))
    assert seen == {"requests": 0, "error": "403 destination direct_response"}
