"""Test the manifests that meshkit creates without a chart."""

from __future__ import annotations

import pytest

from meshkit.base.model.federation import Datacenter
from meshkit.mesh.consul.consul_names import TOKENS
from meshkit.mesh.federation import mesh_manifests
from meshkit.mesh.federation.charts.light_chart import LIGHT
from meshkit.mesh.federation.charts.official.official_chart import OFFICIAL
from meshkit.mesh.federation.state_files import TOKEN_NAMES, FederationSecrets
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey, Token

HELD = FederationSecrets(GossipKey.create(), {name: Token.create() for name in TOKEN_NAMES})


@pytest.mark.parametrize(
    ("official", "primary", "expected"),
    [
        pytest.param(False, True, set(TOKENS) - {"replication"}, id="light, primary"),
        pytest.param(False, False, set(TOKENS) - {"bootstrap"}, id="light, secondary"),
        pytest.param(True, True, {"bootstrap", "replication", "probe"}, id="official, primary"),
        pytest.param(True, False, {"replication", "probe"}, id="official, secondary"),
    ],
)
def test_datacenter_gets_only_tokens_that_its_charts_need(*, official: bool, primary: bool, expected: set[str]) -> None:
    made = mesh_manifests.create_secrets(
        Datacenter("a", "a", primary=primary),
        "CA",
        ("C", PrivateKey("K")),
        HELD,
        (OFFICIAL if official else LIGHT).tokens,
    )
    found = {secret["metadata"]["name"] for secret in made}
    assert found & set(TOKENS.values()) == {TOKENS[name] for name in expected}
