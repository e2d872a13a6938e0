"""Test the server and the client of a connectivity test on loopback."""

import hashlib
import threading
from functools import partial

import pytest

from meshkit.diagnosis.connectivity.pod import download_program


@pytest.fixture
def address():
    with download_program.Server(("127.0.0.1", 0), partial(download_program.Handler, "eks")) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_address
        server.shutdown()


def test_client_reports_checksum_of_download(address):
    blocks = list(download_program.generate_download("eks"))
    expected = hashlib.sha256(b"".join(blocks)).hexdigest()

    found = download_program.fetch(*address, download_program.DOWNLOAD_PATH)

    assert found == {"status": 200, "size": download_program.DOWNLOAD_BYTES, "sha256": expected, "error": ""}
    assert len({*blocks, next(download_program.generate_download("aks"))}) == len(blocks) + 1


def test_client_counts_bytes_of_cut_download(address, monkeypatch):
    def cut(_):
        yield b"start"
        raise ConnectionResetError

    monkeypatch.setattr(download_program, "generate_download", cut)
    assert download_program.fetch(*address, download_program.DOWNLOAD_PATH)["size"] == 5
