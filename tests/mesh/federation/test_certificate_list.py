"""Test listing certificates."""

from __future__ import annotations

from datetime import timedelta

import pytest

from fakes.clock import START
from meshkit.mesh.federation.certificate_list import Certificate, Kind

HOUR_S = 3600.0


@pytest.mark.parametrize(
    ("kind", "hours_left", "expected"),
    [
        pytest.param("server", 71, True, id="a server's"),
        pytest.param("proxy", 71, False, id="a proxy's new one"),
        pytest.param("proxy", 8, False, id="a proxy's that Consul is about to renew"),
        pytest.param("proxy", 7, True, id="a proxy's that Consul did not renew"),
    ],
)
def test_proxies_count_only_if_renewal_is_late(kind: Kind, hours_left: int, *, expected: bool) -> None:
    end = START + timedelta(hours=hours_left)
    certificate = Certificate("aks", "web", kind, "1a", end - timedelta(hours=72), end)
    assert certificate.expires_within(72 * HOUR_S, START) is expected
