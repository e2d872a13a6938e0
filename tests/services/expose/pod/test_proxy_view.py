"""Test which hand-written endpoints the shared proxies use."""

import pytest

from meshkit.services.expose.pod.proxy_names import SERVICE_LABEL
from meshkit.services.expose.pod.proxy_view import View


@pytest.mark.parametrize(
    ("ranges", "port", "expected"),
    [
        ({"shop": ["192.0.2.0/24"]}, 80, [("192.0.2.1", 80)]),
        ({"shop": ["192.0.2.0/24"]}, 70_000, []),
        ({"bank": ["192.0.2.0/24"]}, 80, []),
    ],
)
def test_only_valid_endpoints_in_the_ranges_of_the_namespace_count(ranges, port, expected):
    found = {
        "metadata": {"namespace": "shop", "labels": {SERVICE_LABEL: "vm"}},
        "addressType": "IPv4",
        "ports": [{"port": port}],
        "endpoints": [{"addresses": [each]} for each in ("192.0.2.1", "192.0.2.01", "198.51.100.1")],
    }
    view = View(config={"manual_services": ["shop/vm"], "endpoint_ranges": ranges}, slices=[found])
    assert view.find_endpoints({"service": "shop/vm", "port_name": ""}) == expected
