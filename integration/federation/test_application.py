"""Test in Chromium that the demo application fails over to the other cluster while the link is cut."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import handwriting
import pytest
from browser import Browser, browser
from federation.mesh import Mesh, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]
CLOUDS = "return [...document.querySelectorAll('#history li')].map((each) => each.textContent)"


@pytest.fixture
def page(federated: Mesh) -> Iterator[str]:
    """Install the application and return the address of its page.

    After the test, restore the link and remove the application.
    """
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    try:
        federated.meshkit("demo", "--app-only", *federated.names, "--port", str(port))
        yield f"http://127.0.0.1:{port}/upload-image"
    finally:
        federated.meshkit("lab", "heal", *federated.names)
        federated.wait_until_healthy()
        federated.meshkit("demo", "--app-only", "--down")


@pytest.fixture
def chromium(tmp_path: Path) -> Iterator[Browser]:
    """Start a browser."""
    with browser(tmp_path / "profile") as session:
        yield session


def test_application_survives_cut_link(federated: Mesh, page: str, chromium: Browser, tmp_path: Path) -> None:
    here, there = federated.names
    planned = federated.meshkit("failover", "digits-backend", "--to", "nearest", "--dry-run").stdout
    assert set(federated.names) <= set(planned.replace(",", "").split())

    def recognize_all() -> list[tuple[str, str]]:
        return [handwriting.upload(chromium, digit, tmp_path) for digit in range(10)]

    chromium.show(page)
    assert recognize_all() == [(str(digit), there) for digit in range(10)]
    chromium.click("#repeat")
    federated.meshkit("lab", "cut", here, there)
    wait_for(lambda: chromium.run(CLOUDS)[-1:] == [here], f"an answer from {here}")
    chromium.click("#repeat")
    wait_for(lambda: not chromium.run("return busy"), "the end of the last request")
    assert recognize_all() == [(str(digit), here) for digit in range(10)]
    shown = federated.meshkit("trace", f"{here}/digits-frontend", f"{there}/digits-backend", check=False).stdout
    assert f"requests for {there}/digits-backend go to {here}/digits-backend" in shown
