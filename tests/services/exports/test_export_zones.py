"""Forward the zone of exported Services next to Consul's."""

from itertools import permutations, product

import pytest

from meshkit.base.model.exposure import STANDARD_ZONE
from meshkit.mesh.federation.dns.dns_zones import CONSUL, EDITORS, EXPORT_ZONES, is_forwarded

ADDRESSES = {CONSUL: "10.0.0.1", EXPORT_ZONES[STANDARD_ZONE]: "10.0.0.2"}
SETTINGS = [
    ("corefile", None),
    ("corefile", "\ufeff.:53 {\n    forward . /etc/resolv.conf\n}"),
    ("stub-domains", None),
    ("stub-domains", "{}"),
    ("stub-domains", '{"corp": ["10.1.1.1"]}\n'),
    ("servers", [{"name": "corp", "zones": ["corp"]}]),
]


@pytest.mark.parametrize(("form", "original"), SETTINGS)
def test_zones_come_and_go_in_any_order(form, original):
    edit = EDITORS[form]
    for added, removed in product(permutations(ADDRESSES), repeat=2):
        setting = original
        for zone in added:
            setting = edit(setting, ADDRESSES[zone], "", zone)
        for zone in removed:
            assert is_forwarded(setting, zone)
            assert edit(setting, ADDRESSES[zone], "", zone) == setting
            setting = edit(setting, "", "", zone)
            assert not is_forwarded(setting, zone)
        assert setting == original
