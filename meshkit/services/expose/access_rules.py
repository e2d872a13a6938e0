"""Interpret Consul's intentions for exposures and exports, in the users' names.

Two kinds of rules can block a caller. A ``Denial`` names a Service, and applies in all clusters. An intention between
the identities of two namespaces' proxies applies to all their exposures. meshkit writes one that allows for each such
pair, and a user can change it to deny.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Federation
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import ANY, Entry, Intention
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.denials import IDENTITY_PREFIX, Denial, find_denials, get_site_caller
from meshkit.services.expose.proxy_config import find_places


class Block(NamedTuple):
    """A rule with which a user has denied a caller, as the arguments of ``meshkit deny``."""

    source: str
    destination: str


@dataclass(frozen=True)
class AccessRules:
    """All intentions, in the order in which Consul evaluates them."""

    intentions: Sequence[Intention]

    @classmethod
    def from_entries(cls, entries: Sequence[Entry]) -> AccessRules:
        """Create the rules from Consul's config entries."""
        return cls(config_entries.intentions(entries, permissions=True))

    @cached_property
    def denials(self) -> list[Denial]:
        """Return the denials for single Services."""
        return find_denials((each.source, each.action) for each in self.intentions if each.destination == ANY)

    def find_block(self, exposure: Exposure, caller: Place, server: Place, origin: str) -> Block | None:
        """Return the rule that keeps a namespace or a site from a server, if it uses the proxies in ``caller``."""
        checked = [str(caller)]
        if exposure.is_shared:
            checked.append(str(Place(caller.datacenter, origin)))
        elif origin in exposure.list_calling_sites(caller):
            checked.append(get_site_caller(origin))
        for denial in self.denials:
            if any(denial.matches(each, exposure.target) for each in checked):
                return Block(*denial.names)
        rule = self._find_intention(caller, server)
        if rule and rule.action == "deny" and ANY not in (rule.source, rule.destination):
            return Block(str(caller), str(server))
        return None

    def is_blocked(self, exposure: Exposure, caller: Place) -> bool:
        """Return whether users have denied a caller's own namespace in all serving clusters."""
        namespace = exposure.get_origin(caller).namespace
        return all(self.find_block(exposure, caller, server, namespace) for server in exposure.servers)

    def has_intention(self, caller: Place, server: Place) -> bool:
        """Return whether an intention lets the proxies of one namespace call those of another."""
        rule = self._find_intention(caller, server)
        return rule is not None and rule.action == "allow"

    def _find_intention(self, caller: Place, server: Place) -> Intention | None:
        source = get_identity(caller)
        destination = get_identity(server)
        pairs = ((source, destination), (ANY, destination), (source, ANY), (ANY, ANY))
        return next((self._by_pair[pair] for pair in pairs if pair in self._by_pair), None)

    @cached_property
    def _by_pair(self) -> dict[tuple[str, str], Intention]:
        return {(each.source, each.destination): each for each in self.intentions}


def find_place(federation: Federation, name: str) -> Place | None:
    """Return the namespace whose proxies have a generated name. A shortened name needs proxies that still exist."""
    if not name.startswith(IDENTITY_PREFIX):
        return None
    stem = name.removeprefix(IDENTITY_PREFIX).rpartition("-")[0]
    guessed = [Place(dc.name, stem.removeprefix(f"{dc.name}-")) for dc in federation.datacenters]
    return _find_identity(guessed, name) or _find_identity(find_places(federation.all_exposures), name)


def get_label(federation: Federation, name: str) -> str:
    """Return ``CLUSTER/NAMESPACE`` for the generated name of proxies, and any other name unchanged."""
    return str(find_place(federation, name) or name)


def _find_identity(places: Iterable[Place], name: str) -> Place | None:
    return next((each for each in places if get_identity(each) == name), None)
