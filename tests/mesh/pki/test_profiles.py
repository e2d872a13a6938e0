"""Test certificate profiles."""

from __future__ import annotations

from datetime import timedelta

from meshkit.mesh.pki import profiles


def test_default_profiles_match_readme() -> None:
    ca, server = profiles.load("ca"), profiles.load("server")
    assert (ca.curve, ca.validity) == ("secp256r1", timedelta(days=3650))
    assert (server.curve, server.validity) == ("secp256r1", timedelta(days=365))
    assert ca.skew == server.skew == timedelta(minutes=5)


def test_sans_fills_placeholders() -> None:
    sans = profiles.load("server").sans(datacenter="eks", namespace="mesh")
    assert sans.dns[:2] == ("server.eks.consul", "*.server.eks.consul")
    assert "*.consul-server.mesh.svc" in sans.dns
    assert not any("{" in name for name in sans.dns)
