"""Provide fixtures for certificates with a fixed date."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority

NOW = datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)


@pytest.fixture
def now() -> datetime:
    """Return the time at which the test's certificates are created."""
    return NOW


@pytest.fixture(scope="session")
def authority() -> Authority:
    """Create a CA from the default profile."""
    return Authority.create(certs.load_profile("ca"), "mesh", NOW)
