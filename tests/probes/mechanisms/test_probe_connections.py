"""Test names with several addresses, IP versions, source addresses and proxies."""

import os
import socket
from contextlib import ExitStack

import pytest

from linux_only import needs_linux
from meshkit.probes.transport.probe_route import Route
from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_udp import server
from probes.sites import reply, serve_site, serve_tunnels

ALL_OF_LOOPBACK = needs_linux("addresses in 127.0.0.0/8")


@pytest.fixture
def resolve(monkeypatch):
    def set_addresses(*addresses):
        found = [each for host in addresses for each in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)

    return set_addresses


@pytest.fixture
def drop():
    """Return a function that makes an address drop SYNs, with a listener whose queue is full."""
    with ExitStack() as stack:

        def fill(*address):
            stack.enter_context(socket.create_server(address, backlog=0))
            stack.enter_context(socket.create_connection(address))

        yield fill


@ALL_OF_LOOPBACK
def test_other_address_answers_and_failed_ones_are_named(prober, resolve, drop):
    with serve_site({"/": reply(), "/bad": reply(503)}) as site:
        drop("127.0.0.3", site.port)
        resolve("127.0.0.2", "127.0.0.3", "127.0.0.1", "127.0.0.4")
        good, bad = (prober.run("http", url=f"http://a.test:{site.port}{path}") for path in ("/", "/bad"))
    assert good.ok
    assert good.detail == "connected to 127.0.0.1 after 127.0.0.2: connection refused, 127.0.0.3: no answer"
    assert bad.detail == "the target returned status 503 (address 127.0.0.1)"


@ALL_OF_LOOPBACK
@pytest.mark.parametrize(("reason", "last"), [("refused", "connection refused"), ("timeout_connect", "no answer")])
def test_failure_names_all_addresses(prober, resolve, drop, reason, last):
    port = responders.closed_port()
    drop("127.0.0.3" if reason == "timeout_connect" else "127.0.0.9", port)
    resolve("127.0.0.2", "127.0.0.3")
    sample = prober.run("tcp", host="a.test", port=port, timeout_s=1.0)
    assert (sample.reason, sample.detail) == (reason, f"127.0.0.2: connection refused, 127.0.0.3: {last}")


def test_ip_version_selects_addresses(prober, resolve):
    with serve_site(reply()) as site:
        resolve("::1", "127.0.0.1")
        routes = (None, {"ip": 4}, {"ip": 6})
        both, four, six = (prober.run("http", url=f"http://a.test:{site.port}", route=each) for each in routes)
    assert (both.ok, "after ::1: " in both.detail, four.ok, four.detail, six.ok) == (True, True, True, "", False)
    assert prober.run("http", url=site.url, route={"ip": 6}).detail == "127.0.0.1 has no IPv6 address"


@ALL_OF_LOOPBACK
def test_source_address_reaches_server(prober):
    def echo(endpoint, data, sender):
        endpoint.sendto(data if sender[0] == "127.0.0.7" else b"no", sender)

    with responders.tcp(lambda each: each.sendall(each.getpeername()[0].encode())) as tcp, server(echo) as udp:
        for mechanism, options in {"tcp": {"port": tcp, "steps": [{"expect": r"\.7$"}]}, "udp": {"port": udp}}.items():
            assert prober.run(mechanism, host="127.0.0.1", route={"source": "127.0.0.7"}, **options).ok
            foreign = prober.run(mechanism, host="127.0.0.1", route={"source": "198.51.100.9"}, **options)
            assert foreign.detail == "the prober's machine doesn't have the source address 198.51.100.9"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "0", "::ffff:127.0.0.1", "2130706433"])
def test_private_port_is_closed_in_any_notation(prober, host):
    with serve_site(reply()) as site:
        prober.resources.private_ports = [site.port]
        assert "may not connect" in prober.run("tcp", host=host, port=site.port).detail
        assert "may not connect" in prober.run("http", url="http://a.test/", route={"proxy": site.url}).detail


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_only_proxy_gets_its_login(prober, tmp_path, scheme):
    prober.set_secrets(A="one", B="two")
    ca = Authority()
    context = server_context(ca.leaf(["a.test"]), tmp_path) if scheme == "https" else None
    with serve_site(reply(), context) as site, serve_tunnels("Bearer one") as proxy:
        route = {"proxy": proxy.url, "proxy_auth": {"bearer": {"env": "A"}, "headers": {"X-Key": {"env": "A"}}}}
        url = f"{scheme}://a.test:{site.port}"
        sample = prober.run("http", url=url, roots=ca.root, route=route, auth={"bearer": {"env": "B"}})
    assert (sample.reason, sample.rtt_s, "proxy" in sample.phases) == ("ok", None, True)
    assert ("one" in str(site.requests[0].headers), "two" in str(proxy.requests[0].headers)) == (False, False)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"HTTP/1.0 200 OK\r\n\r\nhello\n", "ok"),
        (reply(407), "proxy_failed"),
        (reply(403), "prohibited"),
        (reply(503), "unreachable"),
        (b"hello\n", "proxy_failed"),
        (b"", "proxy_failed"),
    ],
)
def test_answer_of_proxy_has_reason(prober, answer, reason):
    with serve_site(answer) as proxy:
        options = {"host": "::1", "port": 7, "steps": [{"expect": "^hello"}], "route": {"proxy": proxy.url}}
        assert (prober.run("tcp", **options).reason, proxy.requests[0].path) == (reason, "[::1]:7")
    assert prober.run("tcp", **options).reason == "proxy_failed"


def test_variables_apply_only_on_request(prober, monkeypatch):
    with serve_site(reply()) as proxy, serve_site(reply()) as site:
        monkeypatch.setattr(os, "environ", {"http_proxy": f"a:b%40@127.0.0.1:{proxy.port}", "HTTPS_PROXY": "socks://a"})
        assert prober.run("http", url=f"{site.url}/1").ok
        assert prober.run("http", url=f"{site.url}/2", route={"proxy": "environment"}).ok
        assert (
            prober.run("tcp", host="127.0.0.1", port=site.port, route={"proxy": "environment"}).reason == "proxy_failed"
        )
        os.environ["NO_PROXY"] = "a.test, 127.0.0.0/8"
        assert prober.run("http", url=f"{site.url}/3", route={"proxy": "environment"}).ok
    (request,) = proxy.requests
    assert (request.path, request.headers["Proxy-Authorization"]) == (f"{site.url}/2", "Basic YTpiQA==")
    assert [each.path for each in site.requests] == ["/1", "/3"]


def test_no_proxy_matches_whole_labels():
    route = Route(proxy="http://proxy.test:1", no_proxy=("localhost,.shop.test",))
    assert [host for host in ("shop.test", "A.Shop.test.", "myshop.test") if route.find_proxy(host)] == ["myshop.test"]
