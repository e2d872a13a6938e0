"""Give the same URLs and responses to HTTP probes and to curl, and compare."""

from __future__ import annotations

import gzip
import os
import socket
import subprocess
import zlib
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from base.protocols.http1_differences import ONLY_H11_ACCEPTS, ONLY_MESHKIT_ACCEPTS
from linux_only import require_programs
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import http2_server, responders
from probes.authority import Authority, Leaf, server_context
from probes.once import Prober, observe

TIMEOUT_S = 60
OK = b"HTTP/1.1 200 OK\r\n"
HELLO = OK + b"Content-Length: 5\r\n\r\nhello"
TEXT = b"hello" * 50
GZIP = gzip.compress(TEXT)
DIFFERENCES = ONLY_MESHKIT_ACCEPTS | ONLY_H11_ACCEPTS


def curl(*arguments: str) -> bool:
    """Return whether curl succeeds and receives "hello"."""
    require_programs("curl")
    command = ["curl", "--disable", "--silent", "--globoff", "--compressed", "--noproxy", "*", *arguments]
    environment = os.environ | {"LC_ALL": "C.UTF-8"}
    done = subprocess.run(command, capture_output=True, env=environment, check=False, timeout=TIMEOUT_S)
    return done.returncode == 0 and b"hello" in done.stdout


def probe(url: str, **fields: object) -> bool:
    return observe(HttpTarget(url, contains="hello", **fields), timeout_s=TIMEOUT_S).ok


def _coded(coding: bytes, body: bytes) -> bytes:
    return OK + b"Content-Encoding: %s\r\n\r\n%s" % (coding, body)


VALID = {
    "gzip": _coded(b"gzip", GZIP),
    "x-gzip in uppercase": _coded(b"X-GZIP", GZIP),
    "deflate": _coded(b"deflate", zlib.compress(TEXT)),
    "raw deflate": _coded(b"deflate", zlib.compress(TEXT, wbits=-15)),
    "two codings": _coded(b"deflate\r\nContent-Encoding: gzip", gzip.compress(zlib.compress(TEXT))),
    "identity": _coded(b"identity", TEXT),
    "gzip in chunks": _coded(b"gzip\r\nTransfer-Encoding: Chunked", b"%x\r\n%s\r\n0\r\n\r\n" % (len(GZIP), GZIP)),
    "line feeds": b"HTTP/1.0 200 OK\nA: b\n\nhello",
    "a folded header": OK + b"A: b\r\n\tc\r\n\r\nhello",
    "a repeated length": OK + b"Content-Length: 5\r\nContent-Length: 5\r\n\r\nhello",
    "no chunks": OK + b"Transfer-Encoding: identity\r\n\r\nhello",
    "a large header": OK + b"Set-Cookie: %s\r\n" % (b"a" * 4000) * 30 + b"\r\nhello",
}
INVALID = {
    "damaged gzip": _coded(b"gzip", GZIP[:10] + b"\xff" + GZIP[11:]),
    "a short body": OK + b"Content-Length: 6\r\n\r\nhello",
    "no last chunk": OK + b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
    "a chunk cut after an empty line": OK + b"Transfer-Encoding: chunked\r\n\r\n10\r\nhello\r\n\r\n",
    "no end of the trailers": OK + b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n",
    "an invalid chunk size": OK + b"Transfer-Encoding: chunked\r\n\r\nzz\r\nhello\r\n0\r\n\r\n",
    "an invalid length": OK + b"Content-Length: x\r\n\r\nhello",
    "conflicting lengths": OK + b"Content-Length: 5\r\nContent-Length: 6\r\n\r\nhello",
    "a header without a colon": OK + b"a\r\n\r\nhello",
    "a trailer without a colon": OK + b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\na\r\n\r\n",
    "no header": b"hello\r\n\r\n",
}


@pytest.mark.parametrize("name", [*VALID, *INVALID])
def test_responses_agree(name: str) -> None:
    with responders.tcp(responders.http((VALID | INVALID)[name], stays=False)) as port:
        url = f"http://127.0.0.1:{port}/"
        assert probe(url) == curl(url) == (name in VALID)


@pytest.mark.parametrize("name", [name for name, each in DIFFERENCES.items() if each.is_like_curl])
def test_differences_from_h11_agree(name: str) -> None:
    with responders.tcp(responders.http(DIFFERENCES[name].example, stays=False)) as port:
        url = f"http://127.0.0.1:{port}/"
        assert probe(url) == curl(url) == (name in ONLY_MESHKIT_ACCEPTS)


def test_gzip_over_http2_agrees() -> None:
    with responders.tcp(
        http2_server.serve(http2_server.answer(200, GZIP, headers=[("content-encoding", "gzip")]))
    ) as port:
        url = f"http://127.0.0.1:{port}/"
        assert (probe(url, version="2"), curl("--http2-prior-knowledge", url)) == (True, True)


def _record(seen: list[list[bytes]], *first: bytes) -> Callable[[socket.socket], None]:
    """Return a server that records the requests. It answers those for /a/start with ``first``, if given."""

    def serve(connection: socket.socket) -> None:
        request = responders.read_head(connection).lower()
        lines = request.split(b"\r\n")
        seen.append([lines[0], *(line for line in lines if line.startswith((b"host:", b"x-a:", b"cookie:")))])
        connection.sendall(first[0] if first and b"/a/start " in lines[0] else HELLO)

    return serve


@pytest.mark.parametrize(
    "url",
    [
        "http://bücher.test/",
        "http://BÜCHER.test:81/ü",
        "http://faß.test/",
        "http://ΟΔΟΣ/",
        "http://例え\u3002テスト/",
        "http://bu\u0308\u00adcher.test/",
        "HTTP://a_b.test./a/../b/./c/..?d=../e#f",
        "http://a.test?b=%20",
    ],
)
def test_requests_agree(url: str) -> None:
    seen: list[list[bytes]] = []
    with responders.tcp(_record(seen)) as port:
        assert probe(url, connect_host="127.0.0.1", connect_port=port, headers=("X-A: ü", "X-A: 2"))
        assert curl(url, "--connect-to", f"::127.0.0.1:{port}", "-H", "X-A: ü", "-H", "X-A: 2")
    assert seen[0] == seen[1]


@pytest.mark.parametrize(
    ("status", "location"),
    [(301, "b"), (302, "../b?c#d"), (303, "/b c/ü"), (307, "//localhost:{port}/"), (308, "/b"), (302, "start")],
)
def test_redirects_agree(status: int, location: str) -> None:
    seen: list[list[bytes]] = []
    with responders.tcp(_record(seen)) as other:
        first = f"HTTP/1.1 {status} A\r\nLocation: {location.format(port=other)}\r\nConnection: close\r\n\r\n"
        with responders.tcp(_record(seen, first.encode())) as port:
            url = f"http://127.0.0.1:{port}/a/start"
            ours = probe(url, method="POST", body="a", redirects=2, headers=("Cookie: a=b",)), seen.copy()
            seen.clear()
            assert ours == (curl(url, "-L", "--max-redirs", "2", "-d", "a", "-H", "Cookie: a=b"), seen)
    assert ours[0] == (location != "start")


@pytest.mark.parametrize(
    ("trusted", "host", "expected"),
    [
        ("root", "a.test", True),
        ("issuer", "a.test", True),
        ("leaf", "a.test", True),
        ("commented", "a.test", True),
        ("other", "a.test", False),
        ("issuer", "a.test.", True),
        ("issuer", "faß.test", True),
        ("issuer", "b.test", False),
    ],
)
def test_verification_agrees(trusted: str, host: str, *, expected: bool, tmp_path: Path) -> None:
    root = Authority()
    issuer = Authority("issuer", root)
    leaf = issuer.leaf(("a.test", "xn--fa-hia.test"))
    roots = {"root": root.root, "issuer": issuer.root, "leaf": leaf.certificate, "other": Authority("other").root}
    text = roots.get(trusted, f"# Főtanúsítvány\n{root.root}")
    (tmp_path / "roots.pem").write_text(text, encoding="utf-8")
    context = server_context(Leaf(leaf.certificate + issuer.root, leaf.key), tmp_path)
    with responders.tls(context, responders.http(HELLO)) as port:
        url = f"https://{host}:{port}/"
        theirs = curl(url, "--cacert", str(tmp_path / "roots.pem"), "--connect-to", f"::127.0.0.1:{port}")
        assert probe(url, roots=text, connect_host="127.0.0.1") == theirs == expected


USER = {"user": "a", "password": {"env": "SECRET"}}
SAME_REQUESTS = {
    "GET": ({}, []),
    "HEAD": ({"method": "HEAD"}, ["--head"]),
    "headers": ({"headers": ["x-lower: a", "SOAPAction: b", "Accept: c", "Connection: close"]}, []),
    "Host": ({"headers": ["X-A: b", "Host: shop.test"]}, []),
    "POST": ({"method": "POST", "headers": ["Content-Type: text/xml"], "body": "<a/>"}, ["--data", "<a/>"]),
    "a password": ({"auth": USER}, ["--user", "a:made-up"]),
    "a bearer token": ({"auth": {"bearer": USER["password"]}}, ["--oauth2-bearer", "made-up"]),
    "a secret header": ({"auth": {"headers": {"X-Api-Key": USER["password"]}}}, ["-H", "X-Api-Key: made-up"]),
}


@pytest.mark.parametrize("way", ["direct", "proxy", "tunnel"])
@pytest.mark.parametrize("name", SAME_REQUESTS)
def test_request_has_same_bytes(name: str, way: str) -> None:
    fields, arguments = SAME_REQUESTS[name]
    arguments = [*arguments, *(word for header in fields.get("headers", ()) for word in ("-H", header))]
    received = []

    def serve(connection: socket.socket) -> None:
        data = responders.read_head(connection)
        while b"Content-Length" in data and not data.endswith(b"/>"):
            data += connection.recv(100)
        received.append(
            data.replace(b"Proxy-Connection: Keep-Alive\r\n", b"") if way == "proxy" else data
        )  # its place differs
        connection.sendall(b"HTTP/1.1 503 A\r\nContent-Length: 0\r\n\r\n")

    require_programs("curl")
    with responders.tcp(serve) as port, closing(ProbeResources()) as resources:
        own = f"http://127.0.0.1:{port}"
        url = {"direct": own, "proxy": "http://shop.test", "tunnel": "https://shop.test"}[way] + "/a/b?c=d%2F"
        if way != "direct":
            fields = fields | {"route": {"proxy": own, "proxy_auth": USER}}
            arguments += ["--proxy", own, "--proxy-user", "a:made-up"]
        command = ["curl", "--disable", "--silent", "--noproxy", "", "--user-agent", "meshkit-probe", *arguments, url]
        subprocess.run(command, env={"PATH": os.environ["PATH"]}, capture_output=True, check=False, timeout=TIMEOUT_S)
        prober = Prober(resources)
        prober.set_secrets(SECRET="made-up")
        prober.run("http", url=url, timeout_s=TIMEOUT_S, **fields)
    of_curl, of_probe = received
    assert of_probe == of_curl
