"""Give each test its own cache and a local mirror for downloads."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.release_site import GOOD, PATH, Site, serving
from meshkit.lab import downloads


@pytest.fixture
def cache(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Return an empty cache."""
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path / "cache"))
    return tmp_path / "cache"


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cache: Path) -> Iterator[Site]:
    """Run an HTTPS mirror with one file."""
    del cache
    mirror = Site({PATH: GOOD})
    with serving(mirror, tmp_path) as trusted:
        monkeypatch.setenv("SSL_CERT_FILE", str(trusted))
        monkeypatch.setenv("no_proxy", "localhost")
        monkeypatch.setenv("MESHKIT_TOOLS_MIRROR", f"https://localhost:{mirror.port}/")
        monkeypatch.setattr(downloads, "PAUSE_S", 0)
        monkeypatch.setattr(downloads, "RESPONSE_S", 600)  # a busy machine responds late
        monkeypatch.setattr(downloads, "INTERVAL_S", 0.01)
        yield mirror
