"""List HTTP/1 exchanges: the bytes that a client sends, and the bytes with which a server responds."""

import random
from typing import NamedTuple

from datapath.http_wire import build, chunk, request, response

CHUNKED = "Transfer-Encoding: chunked"
MEGABYTE = random.Random(0).randbytes(1_000_000)  # noqa: S311 - the same bytes in every run
ENVOY_REQUEST_HEADERS = (
    "x-envoy-retry-on: 5xx",
    "x-envoy-retry-grpc-on: unavailable",
    "x-envoy-max-retries: 3",
    "x-envoy-retriable-status-codes: 503",
    "x-envoy-retriable-header-names: date",
    "x-envoy-upstream-rq-timeout-ms: 1",
    "x-envoy-upstream-rq-per-try-timeout-ms: 1",
    "x-envoy-upstream-stream-duration-ms: 1",
    "x-envoy-upstream-rq-timeout-alt-response: 1",
    "x-envoy-expected-rq-timeout-ms: 1",
    "x-envoy-hedge-on-per-try-timeout: true",
    "x-envoy-upstream-alt-stat-name: other",
    "x-envoy-attempt-count: 7",
    "x-envoy-internal: true",
    "x-envoy-external-address: 192.0.2.1",
    "x-envoy-original-path: /old",
    "x-envoy-original-url: http://web/old",
    "x-envoy-decorator-operation: name",
    "x-envoy-downstream-service-cluster: name",
    "x-envoy-force-trace: true",
    "x-envoy-ip-tags: tag",
)
METHODS = "GET POST PUT PATCH DELETE OPTIONS TRACE PROPFIND MKCOL REPORT PURGE QUERY LIST M-SEARCH MY_OWN get"
TARGETS = (
    *(
        "//",
        "//a//b",
        "/a/../b",
        "/../..",
        "/./a/.",
        "/a%2Fb",
        "/a%2fb%5C",
        "/%2e%2e/",
        "/a\\b",
        "/a;b=c",
        "/%",
        "/%zz",
    ),
    *("/%00", "/Jos%C3%A9", "/?", "/??", "/?a=1&a=2&&", "/?a=b+c%20", "/?q=[1]|{2}^`", '/?q="<>"', "/[a]|{b}^", "/*"),
    *("/http://other/", "/a:b@c", "/~!$&'()+,=", "/status", "/ready", "/stats"),
)
REQUEST_HEADERS = (
    *ENVOY_REQUEST_HEADERS,
    *("x_under_score: 1", "X-MiXed-CASE: 1", "SOAPAction: a", "lower: 1", "X.Dot!#$%&'*+^`|~: 1", "X-Empty: "),
    *("X-Latin: Jos\xe9", "X-Utf8: Jos\xc3\xa9", "X-Tab: a\tb", "X-Spaces: a   b", 'X-Quote: "a,b"', "User-Agent: "),
    *("X-Forwarded-For: 10.0.0.1", "X-Forwarded-For: 192.0.2.1, unknown", "X-Forwarded-Host: a", "X-Forwarded-Port: 1"),
    *(
        "X-Forwarded-Proto: https",
        "X-Forwarded-Proto: HTTPS",
        "X-Forwarded-Proto: wss",
        "X-Forwarded-Proto: https, http",
    ),
    *("X-Forwarded-Client-Cert: Hash=1", "Forwarded: for=a;proto=https", "Via: 1.1 other", "Max-Forwards: 0"),
    *("X-Request-Id: mine", "X-Request-Id: 11111111-1111-4111-8111-111111111111", "X-Client-Trace-Id: 1"),
    *("traceparent: 00-1-2-01", "X-B3-TraceId: 1", "grpc-timeout: 1n", "Content-Type: application/grpc"),
    *(
        "Referer: http://a/b#c",
        "Referer: http://user@a/",
        "Referer: not a URL",
        "Referer: android-app://a.b",
        "Referer: /",
    ),
    *("Authorization: Bearer a", "Proxy-Authorization: Basic YQ==", "Cookie: a=1;b=2;  c", "Origin: null"),
    *("Range: bytes=0-1,5-", 'If-None-Match: "a"', "Accept-Encoding: gzip, br", "Cache-Control: no-cache"),
    *("TE: trailers", "Expect: other", "Connection: close", "Connection: keep-alive", "X-Percent: %REQ(host)%"),
    *("Referer: %REQ(x-meshkit-service)%", "Early-Data: 1", "Priority: u=1"),
)
HOSTS = ("WEB", "web:80", "web.", "web_1", "[::1]:80", "192.0.2.1", "other.example:443", "xn--bcher-kva.example")
STATUSES = (
    *("200 Fine by me", "200 Tr\xe8s bien", "201 Created", "206 Partial Content", "299 Own", "301 Moved"),
    *("307 Temporary Redirect", "400 Bad", "401 Who", "404 Not Found", "407 Proxy", "408 Timeout", "409 Conflict"),
    *("418 I'm a teapot", "421 Misdirected", "425 Too Early", "426 Upgrade", "429 Slow", "500 Oops", "502 Bad Gateway"),
    *("503 Busy", "504 Late", "599 Own", "600 Own", "999 Request denied"),
)
RESPONSE_HEADERS = (
    *("Server: mine", "x_under_score: 1", "X-MiXed-CASE: 1", "ETag: W/1", "WWW-Authenticate: Basic", "X-Empty: "),
    *("X-Latin: Jos\xe9", "Location: //other/../a#b", "Content-Encoding: gzip", "Via: 1.1 other", "Alt-Svc: clear"),
    *("X-Request-Id: mine", "Proxy-Authenticate: Basic", "Proxy-Status: a", "Retry-After: 1", "grpc-status: 14"),
    *(
        "x-envoy-upstream-service-time: 7",
        "x-envoy-overloaded: true",
        "x-envoy-ratelimited: true",
        "x-envoy-degraded: 1",
    ),
    *("x-envoy-immediate-health-check-fail: true", "x-envoy-decorator-operation: a", "x-envoy-attempt-count: 7"),
    *("x-envoy-upstream-canary: true", "x-envoy-upstream-healthchecked-cluster: a"),
)
SIZES = (0, 1, 16_384, 65_535, 65_537, 1_000_000)


class Exchange(NamedTuple):
    """A request and its response. With ``closes``, the server closes the connection after the response."""

    request: bytes = request()
    response: bytes = response()
    closes: bool = False


def list_headers(count, size=1):
    return [f"X-{number}: {'a' * size}" for number in range(count)]


REQUESTS = {
    **{f"method {each}": request(f"{each} /") for each in ("GET", "DELETE", "TRACE")},
    **{f"{each} with a body": request(f"{each} /", body=b"abc") for each in METHODS.split()},
    **{f"target {each}": request(f"GET {each}") for each in TARGETS},
    **{f"header {each}": request("GET /", each) for each in REQUEST_HEADERS},
    **{f"host {each}": build("GET / HTTP/1.1", f"Host: {each}") for each in HOSTS},
    **{f"upload of {size}": request("PUT /", body=MEGABYTE[:size]) for size in SIZES},
    **{f"chunk of {size}": request("PUT /", CHUNKED) + chunk(MEGABYTE[:size]) for size in SIZES[1:]},
    **{f"URL of {size}": request(f"GET /?{'a' * size}") for size in (8000, 65_000, 500_000)},
    **{f"header of {size}": request("GET /", *list_headers(1, size)) for size in (8000, 65_000, 500_000)},
    **{f"{count} headers": request("GET /", *list_headers(count)) for count in (99, 101, 900, 5000)},
    "repeated header": request("GET /", "X-A: 2", "X-B: 1", "X-A: 1", "X-A: 2"),
    "repeated cookie": request("GET /", "Cookie: a=1", "Cookie: b=2"),
    "empty chunked body": request("POST /", CHUNKED) + chunk(),
    "3000 small chunks": request("POST /", CHUNKED) + chunk(*[b"ab"] * 3000),
    "chunked GET": request("GET /", CHUNKED) + chunk(b"abc"),
    "chunked in capitals": request("POST /", "Transfer-Encoding: Chunked") + chunk(b"abc"),
    "chunk extension": request("POST /", CHUNKED) + b"3;a=b\r\nabc\r\n0\r\n\r\n",
    "request trailers": request("POST /", CHUNKED, "Trailer: x-sum") + chunk(b"abc", trailers=["x-sum: 1", "x-sum: 2"]),
    "lines that end with LF": b"GET / HTTP/1.1\nHost: web\n\n",
    "length with zeros": request("POST /", "Content-Length: 003") + b"abc",
}
RESPONSES = {
    **{f"status {each}": response(each) for each in STATUSES},
    **{f"response header {each}": response("200 OK", each) for each in RESPONSE_HEADERS},
    **{f"download of {size}": response(body=MEGABYTE[:size]) for size in SIZES},
    **{f"response chunk of {n}": response("200 OK", CHUNKED, body=None) + chunk(MEGABYTE[:n]) for n in SIZES[1:]},
    **{f"response header of {size}": response("200 OK", *list_headers(1, size)) for size in (65_000, 500_000)},
    **{f"{count} response headers": response("200 OK", *list_headers(count)) for count in (101, 5000)},
    "cookies": response("200 OK", "Set-Cookie: a=1; Expires=Thu, 01 Jan 2099 00:00:00 GMT", "Set-Cookie: b=2"),
    "repeated response header": response("200 OK", "Link: <b>", "Link: <a>"),
    "response trailers": response("200 OK", CHUNKED, body=None) + chunk(b"abc", trailers=["x-sum: abc"]),
    "only trailers": response("200 OK", CHUNKED, body=None) + chunk(trailers=["x-sum: abc"]),
    "204": response("204 No Content", body=None),
    "205": response("205 Reset Content", body=b""),
    "304": response("304 Not Modified", "ETag: a", body=None),
    "304 with a length": response("304 Not Modified", "Content-Length: 7", body=None),
}
SAME = {
    **{name: Exchange(request=each) for name, each in REQUESTS.items()},
    **{name: Exchange(response=each) for name, each in RESPONSES.items()},
    "HEAD with a length": Exchange(request("HEAD /"), response("200 OK", "Content-Length: 7", body=None)),
    "HEAD with chunks": Exchange(request("HEAD /"), response("200 OK", CHUNKED, body=None)),
    "HEAD without a length": Exchange(request("HEAD /"), response(body=None)),
    "x-envoy headers and 503": Exchange(request("GET /", *ENVOY_REQUEST_HEADERS), response("503 Busy")),
    "body until close": Exchange(response=response("200 OK", "Connection: close", body=None) + MEGABYTE, closes=True),
    "no body until close": Exchange(response=response("200 OK", "Connection: close", body=None), closes=True),
    "server closes": Exchange(response=response("200 OK", "Connection: close"), closes=True),
    "aborted download": Exchange(response=response(body=MEGABYTE)[:-1], closes=True),
    "aborted chunk": Exchange(response=response("200 OK", CHUNKED, body=None) + chunk(MEGABYTE)[:-9], closes=True),
    "no last chunk": Exchange(response=response("200 OK", CHUNKED, body=None) + chunk(MEGABYTE)[:-5], closes=True),
    "refused upgrade": Exchange(request("GET /", "Connection: Upgrade", "Upgrade: other"), response(), closes=True),
    "refused WebSocket": Exchange(
        request("GET /", "Connection: Upgrade", "Upgrade: websocket"), response("401 Who"), closes=True
    ),
    **{
        f"WebSocket that gets {status}": Exchange(
            request("GET /", "Connection: Upgrade", "Upgrade: websocket"), response(status, body=MEGABYTE), closes=True
        )
        for status in ("200 OK", "302 Found")
    },
    "refused CONNECT": Exchange(build("CONNECT a:1 HTTP/1.1", "Host: a:1"), response("403 No"), closes=True),
}
