"""Test serving the page of the demo application on this machine."""

from __future__ import annotations

import socket

import pytest

from meshkit.api.demo import page_server
from meshkit.base.errors import MeshkitError


def test_hint_for_used_port_suits_all_forms_of_demo() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other, pytest.raises(MeshkitError) as caught:
        page_server.start("aks", port := other.getsockname()[1])
    assert caught.value.hint == f"add another port to the command: --port {port + 1}"
