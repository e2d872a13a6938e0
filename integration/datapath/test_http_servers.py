"""Send the same requests to nginx, Node.js and Python's http.server, directly and through the proxies."""

import hashlib
import json
import subprocess
from contextlib import ExitStack, suppress
from urllib.request import ProxyHandler, build_opener

import pytest
from datapath import http_programs
from datapath.http_cases import MEGABYTE, REQUESTS
from datapath.http_wire import connect
from datapath.mesh import WAIT_S

from linux_only import require_programs

LARGE = MEGABYTE * 20
NGINX = """underscores_in_headers on; large_client_header_buffers 4 64k;
location / { return 200 "$request_method $request_uri $uri $http_host $http_cookie $http_referer"; }
location /files/ { dav_methods PUT; }
location /trailer { add_trailer x-sum abc; return 200 ok; }"""


@pytest.fixture(scope="module")
def ports(mesh, tmp_path_factory):
    """Return the direct and the proxied port of each server."""
    folder = tmp_path_factory.mktemp("servers")
    (folder / "index.html").write_text("hello")
    (folder / "files").mkdir()
    (folder / "files" / "large").write_bytes(LARGE)
    servers = {
        "nginx": ("http", http_programs.run_nginx(folder, NGINX)),
        "node": ("http", http_programs.run_node(folder, "http")),
        "python": ("http", http_programs.run_python(folder)),
        "nginx2": ("http2", http_programs.run_nginx(folder, NGINX, listen="http2")),
        "node2": ("http2", http_programs.run_node(folder, "http2")),
    }
    with ExitStack() as stack:
        direct = {name: stack.enter_context(program) for name, (_, program) in servers.items()}
        yield {name: (port, mesh.expose(name, servers[name][0], eks=port)) for name, port in direct.items()}


def ask(port, sent):
    """Return a response without its HTTP version and its date."""
    with connect(port) as peer:
        with suppress(ConnectionError):
            peer.send(sent)
        answer = peer.read(sent.split()[0].decode())
    headers = [each for each in answer["headers"] if not each.startswith("Date:")]
    return answer | {"line": answer["line"][9:], "headers": headers}


def curl(port, path, *options, data=b""):
    require_programs("curl")
    command = ["curl", "-sSf", "--noproxy", "*", "-m", str(WAIT_S), "-H", "Host: web", *options]
    return subprocess.run(
        [*command, f"http://127.0.0.1:{port}{path}"], input=data, capture_output=True, check=True
    ).stdout


@pytest.mark.parametrize("server", ["nginx", "node", "python"])
def test_requests_that_a_server_accepts_get_the_same_response(ports, server):
    direct = {name: ask(ports[server][0], sent) for name, sent in REQUESTS.items()}
    accepted = {name: answer for name, answer in direct.items() if answer["line"].startswith(("2", "3"))}
    assert len(accepted) > len(REQUESTS) / 2
    assert {name: ask(ports[server][1], REQUESTS[name]) for name in accepted} == accepted


@pytest.mark.parametrize("server", ["nginx", "python"])
def test_urllib_downloads_a_whole_file(ports, server):
    url = f"http://127.0.0.1:{ports[server][1]}/files/large"
    with build_opener(ProxyHandler({})).open(url, timeout=WAIT_S) as response:
        assert hashlib.sha256(response.read()).digest() == hashlib.sha256(LARGE).digest()


@pytest.mark.parametrize(
    ("server", "version"), [("nginx", "--http1.0"), ("nginx", "--http1.1"), ("nginx2", "--http2-prior-knowledge")]
)
def test_curl_uploads_and_downloads_a_file(ports, server, version, tmp_path):
    (tmp_path / "file").write_bytes(LARGE)
    curl(ports[server][1], f"/files/{version}", version, "-T", str(tmp_path / "file"))
    found = curl(ports[server][1], f"/files/{version}", version)
    assert hashlib.sha256(found).digest() == hashlib.sha256(LARGE).digest()


@pytest.mark.parametrize(("server", "version"), [("node", "--http1.1"), ("node2", "--http2-prior-knowledge")])
def test_node_gets_the_same_streamed_upload_from_curl(ports, server, version):
    options = (version, "-T", "-", "-H", "Expect: 100-continue", "-H", "X_Own: 1", "-b", "a=1")
    direct, proxied = (json.loads(curl(port, "/a//b", *options, data=MEGABYTE * 5)) for port in ports[server])
    assert proxied == direct
    assert direct["sha256"] == hashlib.sha256(MEGABYTE * 5).hexdigest()


def test_trailer_of_nginx_reaches_curl(ports):
    direct, proxied = (curl(port, "/trailer", "--raw") for port in ports["nginx"])
    assert proxied == direct
    assert direct.endswith(b"x-sum: abc\r\n\r\n")


@pytest.mark.parametrize(("server", "version"), [("node", "--http2-prior-knowledge"), ("node2", "--http1.1")])
def test_difference_connection_to_the_server_has_the_version_of_the_port(ports, server, version):
    with pytest.raises(subprocess.CalledProcessError):
        curl(ports[server][0], "/a", version)
    assert json.loads(curl(ports[server][1], "/a", version))["url"] == "/a"
