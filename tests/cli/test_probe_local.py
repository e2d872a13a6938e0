"""Test probes from this machine without a federation or a kubeconfig."""

from __future__ import annotations

from cli.conftest import Meshkit
from probes import responders


def test_redirect_is_an_answer(meshkit: Meshkit) -> None:
    with responders.tcp(responders.http(b"HTTP/1.1 302 Found\r\nLocation: /a\r\nContent-Length: 0\r\n\r\n")) as port:
        url = f"http://127.0.0.1:{port}/"
        result = meshkit("probe", "run", "local", url, "--count", "1", "--timeout", "1m")
    assert result.code == 1, result.err
    assert "302" in result.out
    assert "unreachable" not in result.out
    assert f"{url}/{url}" not in result.out


def test_international_name_is_probed(meshkit: Meshkit) -> None:
    with responders.tcp(responders.http(b"HTTP/1.1 204 Fine\r\n\r\n")) as port:
        where = ("--to", f"bücher.test:{port}", "--mechanism", "http", "--target", "connect_host=127.0.0.1")
        result = meshkit("probe", "run", "--from", "local", *where, "--count", "1", "--timeout", "1m")
    assert result.code == 0, result.err


def test_datacenter_needs_federation(meshkit: Meshkit) -> None:
    assert meshkit("probe", "run", "local", "eks").code == 2
