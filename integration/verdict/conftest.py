"""Provide exposed applications, a Prometheus in each cluster, and meshkit's views."""

import pytest
from verdict.monitoring import Monitoring
from verdict.shop import Shop
from verdict.views import Views, open_page

from meshkit.clusters.concurrent_calls import call_each


@pytest.fixture(scope="module")
def shop(federated):
    """Yield the applications, with the exposure ``both``."""
    made = Shop(federated.lab, *federated.names)
    try:
        made.install()
        made.expose("both")
        yield made
    finally:
        made.remove()


@pytest.fixture(scope="module")
def monitors(shop):
    found = [Monitoring(shop, name) for name in (shop.near, shop.far)]
    call_each(Monitoring.install, found)
    with found[0].discovering(), found[1].discovering():
        yield found


@pytest.fixture(scope="module")
def views(shop, monitors):
    with open_page(shop.lab) as address:
        yield Views(shop, address, monitors)
