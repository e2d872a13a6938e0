"""Replace the key that encrypts gossip between Consul servers.

Servers store their keys on their volumes. Only servers with a new volume read the key from the Secret.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Literal

from meshkit.base.errors import MeshkitError, RejectedError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends import gossip
from meshkit.clusters.backends.client_protocols import Keyring
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR, SERVERS
from meshkit.mesh.federation import mesh_components, state_directory
from meshkit.mesh.federation.backup_creation import BACKUP
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation.secret_replacement import CHECK, Replacement
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_files import GOSSIP

TASK = state_directory.GOSSIP_ROTATION
TIMEOUT_S = 120.0
"""The time in seconds for each stage of the rotation.

It allows several attempts, because Consul responds within 20 s even if one of its servers does not.
"""

MAX_SERVERS = 15
"""More servers than a datacenter has in practice. HashiCorp recommends at most 7."""

WAN = "WAN"
KEY = Replacement(frozenset({GOSSIP}), "gossip key")
Stage = Literal["installed", "used", "alone"]


def _reach(stage: Stage) -> Callable[[Context], None]:
    """Return a function that makes all servers install the newest key, use it, or remove all other keys."""

    def act(context: Context) -> None:
        secrets = read_secrets(context)
        if former := set(secrets.former_members) - context.federation.contexts.keys():
            context.each(partial(_expel, context, former))
        key = secrets.upcoming.get(GOSSIP, secrets.gossip).reveal()
        pending = partial(_advance, context, key, stage)
        hint = (
            "run meshkit check to find servers that don't respond, then run the command again. "
            "After a restart of a gateway, gossip between datacenters can need 15 minutes to recover. "
            "A datacenter's servers must reach each other on the UDP ports 8301 and 8302"
        )
        context.wait(TASK, context.federation.name, pending, timeout_s=min(context.timeout_s, TIMEOUT_S), hint=hint)

    return act


def _expel(context: Context, former: Collection[str], dc: Datacenter) -> None:
    """Remove the servers of former datacenters from the WAN pool, which Consul's API can't do while they run.

    If such a server has a certificate of a revoked CA, memberlist never suspects it (``failedRemote`` in state.go), and
    each change of the keys fails without its response. Ignore errors, because the caller's wait reports the effect.
    """
    names = [f"{SERVERS}-{number}.{name}" for name in former for number in range(MAX_SERVERS)]
    key = read_secrets(context).gossip.reveal()
    message = gossip.create_departures(key, names, incarnation=int(context.clock.now().timestamp()))
    kube = context.kube[dc.name]
    for pod in kube.list("Pod", dc.namespace, selector=SERVER_SELECTOR):
        with suppress(MeshkitError):
            gossip.exchange(kube, pod["metadata"]["name"], dc.namespace, message)
    with suppress(MeshkitError):
        consul = context.consul(dc.name)
        for member in consul.wan_members():
            if member.datacenter in former:
                consul.force_leave(member.name)


def _advance(context: Context, key: str, stage: Stage) -> str:
    """Change the gossip keys if servers have not reached the stage. Return what is missing, or an empty string."""
    consul = context.consul(context.federation.primary.name)
    try:
        rings = consul.keyrings()
        members = _count_members(context)
        if reason := _find_missing(members, {_get_pool(ring): ring.installed for ring in rings}, key, "installed on"):
            consul.install_gossip_key(key)
            return reason
        if stage == "installed":
            return ""
        if reason := _find_missing(members, {_get_pool(ring): ring.used for ring in rings}, key, "used by"):
            consul.use_gossip_key(key)
            return reason
        if stage != "alone":
            return ""
        others = {other for ring in rings for other in ring.installed} - {key}
        for other in others:
            consul.remove_gossip_key(other)
    except RejectedError as error:
        return error.text  # a server did not respond in time
    return "old gossip key not removed yet" if others else ""


def _find_missing(members: Mapping[str, int], keys: Mapping[str, Mapping[str, int]], key: str, state: str) -> str:
    """Return which pool has members without a key, or an empty string.

    ``members`` is the size of each pool, and ``keys`` counts the members that have each key.
    """
    for pool, expected in members.items():
        found = keys.get(pool, {}).get(key, 0)
        if found < expected:
            return f"new gossip key not {state} {expected - found} of {expected} members of pool {pool} yet"
    return ""


def _get_pool(ring: Keyring) -> str:
    return WAN if ring.wan else ring.datacenter


def _count_members(context: Context) -> dict[str, int]:
    """Return the size of each pool.

    Consul counts only the members that respond. A server without the new key can't connect after the old key is
    removed, so also count servers that Kubernetes should run but that don't respond.
    """

    def read(dc: Datacenter) -> tuple[set[str], set[str]]:
        found = mesh_components.SERVERS.read(context, dc)
        servers = {f"{SERVERS}-{number}" for number in range(found["spec"]["replicas"] if found else dc.servers)}
        consul = context.consul(dc.name)
        agents = {member.name for member in consul.lan_members() if member.status != "left"}
        everywhere = {member.name for member in consul.wan_members() if member.status != "left"}
        return servers | agents, {f"{server}.{dc.name}" for server in servers} | everywhere

    found = context.each(read)
    return {WAN: len(set().union(*(wan for _, wan in found.values())))} | {
        name: len(agents) for name, (agents, _) in found.items()
    }


INSTALL = Change("update", "all Consul servers to accept the new gossip key")
USE = Change("update", "all Consul servers to use the new gossip key")
STEPS = (
    CHECK,
    BACKUP,
    KEY.create(),
    KEY.distribute("install", "all Consul servers accept the new gossip key", INSTALL, _reach("installed"), 5),
    KEY.distribute("use", "all Consul servers use the new gossip key", USE, _reach("used"), 5),
    KEY.switch(),
    KEY.revoke(_reach("alone"), 5),
)
