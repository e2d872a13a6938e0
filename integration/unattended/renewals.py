"""Shorten the lifetimes of Consul's certificates, and record which certificates servers and proxies really use."""

import time
from collections import defaultdict
from contextlib import suppress
from itertools import pairwise

from federation.mesh import Mesh, wait_for
from unattended.world import SIDES, UNAVAILABLE

from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.pki import certs
from meshkit.probes.control.agent_names import PROBE_SELECTOR

LEAF_S = 600
"""Consul would renew shorter certificates without pause (calculateSoftExpiry in agent/cache-types)."""

BACKDATED_S = mesh_ca.SKEW.total_seconds()
DUE_S = 0.6 * LEAF_S - BACKDATED_S
"""The age from which Consul renews a leaf certificate. Restarts of servers and new CAs replace it earlier."""

SERVER = "server"
INTERMEDIATE = "intermediate CA"
LEAVES = ("proxy", "sidecar")


def shorten_leaves(world):
    """Give new leaf certificates a lifetime below Consul's minimum of an hour."""
    with world.shop.connect() as context:
        for name in world.lab.names:
            settings = context.consul(name).mesh_ca_settings()
            settings["Config"] |= {"LeafCertTTL": f"{LEAF_S}s", "SkipValidate": True}
            context.consul(name).write_mesh_ca_settings(settings)


def replace_mesh_ca(world):
    """Let Consul create a new root CA, and wait until all proxies have new certificates.

    The secondary then requests a new intermediate CA. A short lifetime can't cause that, because a leader checks it
    only once an hour (IntermediateCertRenewInterval in agent/structs).
    """
    since = int(time.time() - BACKDATED_S)

    def has_new_certificates():
        with suppress(*UNAVAILABLE):
            return all(min(_read_proxies(world, side), default=0) >= since for side in SIDES)
        return False

    with world.shop.connect() as context:
        mesh_ca.create_root(context)
    wait_for(has_new_certificates, "certificates from the new CA")


class Renewals:
    """The start times of the certificates that were in use, by their kind and side."""

    def __init__(self, world):
        self._world = world
        self._readers = {(INTERMEDIATE, "secondary"): _read_intermediate}
        for side in SIDES:
            self._readers |= {
                (SERVER, side): _read_server,
                ("proxy", side): _read_proxies,
                ("sidecar", side): _read_sidecar,
            }
        self._seen = defaultdict(frozenset)

    def sample(self):
        for (kind, side), read in self._readers.items():
            with suppress(*UNAVAILABLE, StopIteration):  # Mesh.read_envoy raises StopIteration without a pod
                self._seen[kind, side] |= frozenset(read(self._world, side))

    def summarize(self):
        """Return how often each certificate was replaced, and for leaves how often it was due by then."""
        found = []
        for kind, side in sorted(self._readers):
            ages = [later - earlier for earlier, later in pairwise(sorted(self._seen[kind, side]))]
            # The first certificate can have the ordinary lifetime.
            due = {"due": sum(age >= DUE_S for age in ages[1:])} if kind in LEAVES else {}
            found.append({"kind": kind, "side": side, "renewals": len(ages), **due})
        return found


def _read_server(world, side):
    with world.shop.connect() as context:
        return [certs.inspect(context.consul(world.names[side]).certificate()).not_before.timestamp()]


def _read_intermediate(world, side):
    with world.shop.connect() as context:
        root = mesh_ca.get_active_root(context, world.names[side])
    return [certs.inspect(pem).not_before.timestamp() for pem in (root["IntermediateCerts"] or ())[-1:]]


def _read_proxies(world, side):
    values = world.monitors[side].read_values("meshkit_proxy_certificate_not_before_timestamp_seconds")
    return [value for _, value in values]


def _read_sidecar(world, side):
    text = Mesh(world.lab).read_envoy(world.names[side], PROBE_SELECTOR, envoy_admin.CERTS)
    leaf = envoy_admin.parse_leaf(envoy_admin.parse_document(text))
    return [leaf.not_before.timestamp()] if leaf else []
