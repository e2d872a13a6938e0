"""Simulate Consul's CA for sidecars and gateways."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import cache

from fakes.clock import START
from fakes.objects import copied
from meshkit.clusters.backends.base.kube import Manifest
from meshkit.mesh.pki import profiles
from meshkit.mesh.pki.authority import Authority


class FakeMeshCa:
    """The CA of the primary datacenter. If the configured key length changes, the CA creates a new root certificate."""

    def __init__(self) -> None:
        self.settings: Manifest = {"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}
        self._roots = [_create_root(0)]

    def change(self, settings: Manifest) -> None:
        if settings["Config"].get("PrivateKeyBits") != self.settings["Config"].get("PrivateKeyBits"):
            self._roots.append(_create_root(len(self._roots)))
        self.settings = copied(settings)

    def roots(self, *, primary: bool) -> list[Manifest]:
        """Return all root certificates as a datacenter's API returns them. Secondaries add their intermediate CA."""
        return [
            {
                "RootCert": root.certificate_pem,
                "Active": root is self._roots[-1],
                "IntermediateCerts": [] if primary else [_create_intermediate(root, number)],
            }
            for number, root in enumerate(self._roots)
        ]


@cache
def _create_root(number: int) -> Authority:
    return Authority.create(profiles.load("ca"), "mesh", _get_time(number))


@cache
def _create_intermediate(root: Authority, number: int) -> str:
    return root.issue(profiles.load("server"), profiles.Sans(), "intermediate", _get_time(number))[0]


def _get_time(number: int) -> datetime:
    return START + timedelta(hours=number)
