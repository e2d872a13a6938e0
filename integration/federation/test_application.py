"""Test that the demo application, in Chromium, and a service with sidecars fail over while the link is cut."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import handwriting
import pytest
import sidecar_pair
from browser import Browser, browser
from federation.mesh import Mesh, wait_for
from lab_clusters import CUTS_LINKS, needs
from sidecar_pair import CLIENT, SERVER

from meshkit.mesh.consul.capabilities import ENVOY_EXTENSIONS

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]
CLOUDS = "return [...document.querySelectorAll('#history li')].map((each) => each.textContent)"


@pytest.fixture
def page(federated: Mesh) -> Iterator[str]:
    """Install the demo and return the address of its page. Afterwards, restore the link and remove the demo."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    try:
        federated.meshkit("demo", "--app-only", *federated.names, "--port", str(port))
        yield f"http://127.0.0.1:{port}/upload-image"
    finally:
        heal(federated)
        federated.meshkit("demo", "--app-only", "--down")


@pytest.fixture
def sidecars(federated: Mesh) -> Iterator[None]:
    """Install services with sidecars and failover. Afterwards, restore the link and remove them."""
    with sidecar_pair.install(federated.lab, *federated.names):
        yield
        heal(federated)


def heal(mesh: Mesh) -> None:
    mesh.meshkit("lab", "heal", *mesh.names)
    mesh.wait_until_healthy()


@pytest.fixture
def chromium(tmp_path: Path) -> Iterator[Browser]:
    """Start a browser."""
    with browser(tmp_path / "profile") as session:
        yield session


def test_application_survives_cut_link(federated: Mesh, page: str, chromium: Browser, tmp_path: Path) -> None:
    here, there = federated.names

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


@needs(ENVOY_EXTENSIONS)
@pytest.mark.usefixtures("sidecars")
def test_sidecars_survive_cut_link(federated: Mesh) -> None:
    here, there = federated.names
    planned = federated.meshkit("failover", SERVER, "--to", "nearest", "--dry-run").stdout
    assert set(federated.names) <= set(planned.replace(",", "").split())
    wait_for(lambda: sidecar_pair.call(federated.lab, here) == there, f"an answer from the sidecar in {there}")
    federated.meshkit("lab", "cut", here, there)
    wait_for(lambda: sidecar_pair.call(federated.lab, here) == here, f"an answer from the sidecar in {here}")
    shown = federated.meshkit("trace", f"{here}/{CLIENT}", f"{there}/{SERVER}", check=False).stdout
    assert f"requests for {there}/{SERVER} go to {here}/{SERVER}" in shown
