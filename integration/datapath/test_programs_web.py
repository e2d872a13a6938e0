"""Test that curl gets the same results from web servers directly and through the proxies."""

import hashlib
import queue
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product

import pytest
from datapath.mesh import WAIT_S
from datapath.programs import HOST, MB, expose, get_digest, run, serve, start_client
from ports import reserve_port

CURL = ("curl", "--disable", "--silent", "--show-error", "--fail")
SIZES_MB = (5, 20, 50)
ROUTES = {"tcp": ("http", "tcp"), "http": ("http", "http"), "tls": ("https", "tcp")}
"""The scheme of the URL, and the protocol of the exposure."""

NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp;
    fastcgi_temp_path temp;
    proxy_temp_path temp;
    scgi_temp_path temp;
    uwsgi_temp_path temp;
    server {
        listen 127.0.0.1:%(http)d;
        listen 127.0.0.1:%(https)d ssl;
        ssl_certificate cert.pem;
        ssl_certificate_key key.pem;
        root .;
        dav_methods PUT;
        client_max_body_size 0;
    }
}
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Return a folder with a certificate, and with random files that have their size in MB as their name."""
    folder = tmp_path_factory.mktemp("site")
    for size in SIZES_MB:
        (folder / str(size)).write_bytes(random.Random(size).randbytes(size * MB))  # noqa: S311 - sample data
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key.pem")
    names = ("-subj", "/CN=test", "-addext", f"subjectAltName=IP:{HOST}")
    run("openssl", "req", "-x509", *key, *names, "-out", "cert.pem", cwd=folder)
    return folder


@pytest.fixture(scope="module")
def nginx(site):
    ports = {"http": reserve_port(), "https": reserve_port()}
    (site / "nginx.conf").write_text(NGINX % ports)
    with serve(ports["https"], "nginx", "-p", site, "-c", "nginx.conf", "-e", "stderr"):
        yield ports


@pytest.fixture(scope="module", params=ROUTES)
def urls(request, each_mesh, nginx):
    """Yield the direct and the exposed URL of nginx."""
    scheme, protocol = ROUTES[request.param]
    # nginx and curl close without waiting for the peer's close_notify, so each download or upload can end with a reset.
    resets = len(SIZES_MB) + 2 if scheme == "https" else 0
    with expose(
        each_mesh, f"nginx-{request.param}", protocol, nginx[scheme], client_resets=resets, server_resets=resets
    ) as ports:
        yield [f"{scheme}://{HOST}:{port}" for port in ports]


def download_slowly(site, url, size):
    """Return curl's exit code and the digest. The last 8 MB wait in buffers while the server closes the connection."""
    digest = hashlib.sha256()
    with start_client(*CURL, "--cacert", site / "cert.pem", "-H", "Connection: close", f"{url}/{size}") as curl:
        for left in range(size, 0, -1):
            if left <= 8:
                time.sleep(0.04)
            digest.update(curl.stdout.read(MB))
        digest.update(curl.stdout.read())
        return curl.wait(), digest.hexdigest()


def assert_whole_downloads(site, urls, size):
    with ThreadPoolExecutor() as pool:
        direct, exposed = pool.map(lambda url: download_slowly(site, url, size), urls)
    assert exposed == direct == (0, get_digest((site / str(size)).read_bytes()))


@pytest.mark.parametrize("size", SIZES_MB)
def test_nginx_download_is_whole_for_slow_reader(site, urls, size):
    assert_whole_downloads(site, urls, size)


@pytest.mark.parametrize("is_chunked", [False, True], ids=["length", "chunked"])
def test_nginx_stores_whole_upload(site, urls, is_chunked):
    data = (site / "20").read_bytes()
    options = ("--cacert", site / "cert.pem", "-H", "Connection: close", "--write-out", "%{http_code}")
    for url in urls:
        source = ("-T", "-") if is_chunked else ("-T", site / "20")
        assert run(*CURL, *options, *source, f"{url}/upload", data=data if is_chunked else b"") == b"201"
        assert get_digest((site / "upload").read_bytes()) == get_digest(data)
        (site / "upload").unlink()


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_python_http_server_download_is_whole(each_mesh, site, protocol):
    port = reserve_port()
    with (
        serve(port, sys.executable, "-m", "http.server", "--bind", HOST, port, cwd=site),
        expose(each_mesh, f"python-{protocol}", protocol, port) as ports,
    ):
        assert_whole_downloads(site, [f"http://{HOST}:{each}" for each in ports], 20)


class EventHandler(BaseHTTPRequestHandler):
    """Sends each event that the test puts into the server's queue. An empty one ends the stream."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        is_chunked = self.path == "/chunked"
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header(*("Transfer-Encoding", "chunked") if is_chunked else ("Connection", "close"))
        self.end_headers()
        event = None
        while event != b"":
            event = self.server.events.get(timeout=WAIT_S)
            self.wfile.write(b"%x\r\n%s\r\n" % (len(event), event) if is_chunked else event)


@pytest.fixture
def event_server():
    with ThreadingHTTPServer((HOST, 0), EventHandler) as server:
        server.events = queue.Queue()
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_server_sent_events_arrive_one_by_one(each_mesh, event_server, protocol):
    with expose(each_mesh, f"events-{protocol}", protocol, event_server.server_port) as ports:
        for port, path in product(ports, ("chunked", "until-close")):
            with start_client(*CURL, "--no-buffer", f"http://{HOST}:{port}/{path}") as curl:
                for number in range(20):
                    event = b"id: %d\ndata: tick\n\n" % number
                    event_server.events.put(event)
                    assert curl.stdout.read(len(event)) == event  # the next event doesn't exist yet
                event_server.events.put(b"")
                assert (curl.stdout.read(), curl.wait()) == (b"", 0)
