"""Test egress prices and their overrides."""

import pytest

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.services.expose import prices
from meshkit.services.expose.traffic_flows import Flow

PLATFORMS = {"aks": "aks", "eks": "eks", "kops": "aws", "home": "k3s"}
MESH = Federation("mesh", tuple(Datacenter(name, name, platform=key) for name, key in PLATFORMS.items()))


@pytest.mark.parametrize(("to", "usd"), [("aks", 9 + 87), ("kops", 22), ("eks", 0), ("home", None)])
def test_each_sender_pays_its_own_price(to, usd):
    gib = prices.GIB / prices.MONTH_S
    flow = Flow("web", 80, "eks", to, sent_bytes_per_second=100 * gib, received_bytes_per_second=1000 * gib)
    assert prices.load(MESH).estimate(flow) == pytest.approx(usd)


def test_most_specific_price_applies(tmp_path):
    path = tmp_path / "prices.yaml"
    path.write_text("date: 2026-03-01\nclouds: {aws: {internet: 0.05}}\nclusters:\n  aks: 1\n  aks:eks: 0\n")
    found = prices.load(MESH, str(path), ["aks=.5"])
    assert [found.find(*pair.split()) for pair in ("eks aks", "eks kops", "aks eks", "aks home")] == [
        0.05,
        0.02,
        0,
        0.5,
    ]
    assert found.origin.startswith("your prices of 2026-03-01 and list prices of ")


@pytest.mark.parametrize("line", ["aks: 0,09", "aks: -1", "aks: .nan", "aks: true", "akz: 1", "aks:x: 1", "eks: 2"])
def test_invalid_price_is_named_with_its_line(tmp_path, line):
    path = tmp_path / "prices.yaml"
    path.write_text(f"clusters:\n  eks: 1\n  {line}\n")
    with pytest.raises(UsageError, match=r"prices\.yaml:3"):
        prices.load(MESH, str(path))
