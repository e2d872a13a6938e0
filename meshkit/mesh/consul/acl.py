"""Define ACL policies and tokens with the minimum permissions for each component.

Tokens are created in the primary datacenter and replicated to the secondary datacenters.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.mesh.consul.consul_names import GATEWAY, probe_service

SERVER_DESCRIPTION = "Server Token for "
"""Start of the description of tokens that the official chart creates for the primary's servers.

Secondaries use the replication token instead. After a rotation, so does the primary until the next Helm upgrade.
"""

REPLICATION_DISABLED = "ACL replication is disabled"

POLICIES = {
    # The rules of the official chart. Replicating tokens with their secrets requires acl = "write".
    "meshkit-replication": """
acl = "write"
operator = "write"
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "write" }
service_prefix "" { policy = "read" intentions = "read" }
""",
    # Servers register themselves and their coordinates.
    "meshkit-agent": """
node_prefix "" { policy = "write" }
service_prefix "" { policy = "read" }
agent_prefix "" { policy = "read" }
""",
    # DNS queries without a token can read the names and addresses of all services.
    "meshkit-dns": """
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
query_prefix "" { policy = "read" }
""",
    # Gateways register themselves and read all services, to which they forward encrypted traffic.
    "meshkit-mesh-gateway": f"""
service "mesh-gateway" {{ policy = "write" }}
node "{GATEWAY}" {{ policy = "write" }}
node_prefix "" {{ policy = "read" }}
service_prefix "" {{ policy = "read" }}
agent_prefix "" {{ policy = "read" }}
""",
    "meshkit-probe": """
node "mesh-probe" { policy = "write" }
""",
}


@dataclass(frozen=True)
class TokenSpec:
    """A token with its policies and service identities."""

    name: str
    policies: tuple[str, ...]
    services: tuple[str, ...] = ()

    def body(self) -> dict[str, Any]:
        """Return the body of the request that creates the token, without the token's IDs."""
        return {
            "Description": f"meshkit: {self.name}",
            "Policies": [{"Name": name} for name in self.policies],
            "ServiceIdentities": [{"ServiceName": name} for name in self.services],
            "Local": False,
        }

    def matches(self, token: dict[str, Any]) -> bool:
        """Return whether an existing token has exactly these policies and service identities."""
        policies = {entry["Name"] for entry in token.get("Policies") or ()}
        identities = token.get("ServiceIdentities") or ()
        services = {entry["ServiceName"] for entry in identities if not entry.get("Datacenters")}
        more = any(token.get(kind) for kind in ("Roles", "NodeIdentities", "TemplatedPolicies"))
        same = policies == set(self.policies) and services == set(self.services)
        return same and len(identities) == len(services) and not more


@dataclass(frozen=True, kw_only=True)
class TokenSet:
    """The tokens that meshkit supplies for a chart, by their names in ``names.TOKENS``.

    The management token ``bootstrap`` controls the whole federation, so only the primary's cluster gets it.
    """

    primary: tuple[str, ...]
    secondary: tuple[str, ...]
    """``primary`` and ``secondary`` are the tokens for which these clusters get a Secret."""
    written: tuple[str, ...]
    """The tokens that meshkit writes to Consul. The chart or the servers create the others from their Secrets."""

    @property
    def names(self) -> frozenset[str]:
        """Return the tokens of all datacenters."""
        return frozenset((*self.primary, *self.secondary))

    @property
    def replicates_at_once(self) -> bool:
        """Return whether secondaries can replicate from a new primary before meshkit has written anything to it."""
        return "replication" not in self.written

    @property
    def policies(self) -> dict[str, str]:
        """Return the rules of each policy that the written tokens need."""
        needed = {name for spec in self.create_specs(()) for name in spec.policies}
        return {name: rules for name, rules in POLICIES.items() if name in needed}

    def create_specs(self, datacenters: Sequence[str]) -> tuple[TokenSpec, ...]:
        """Return the written tokens for a federation of these datacenters."""
        return tuple(spec for spec in tokens(datacenters) if spec.name in self.written)


def tokens(datacenters: Sequence[str]) -> tuple[TokenSpec, ...]:
    """Return all tokens that meshkit can write to Consul.

    The management token is not included, because Consul's servers create it from their configuration.
    """
    return (
        TokenSpec("agent", ("meshkit-agent",)),
        TokenSpec("dns", ("meshkit-dns",)),
        TokenSpec("mesh-gateway", ("meshkit-mesh-gateway",)),
        TokenSpec("probe", ("meshkit-probe",), tuple(probe_service(name) for name in datacenters)),
        # The last one, because secondaries delete all tokens that the primary lacks as soon as they can replicate.
        TokenSpec("replication", ("meshkit-replication",)),
    )


def find_replication_problem(status: Mapping[str, Any]) -> str:
    """Return why a secondary datacenter does not replicate ACLs, or an empty string."""
    if not status.get("Enabled"):
        return REPLICATION_DISABLED
    if not status.get("Running"):
        return "ACL replication is not running"
    # Times in RFC 3339 format can be compared as text.
    if str(status.get("LastError") or "") > str(status.get("LastSuccess") or ""):
        return f"ACL replication failed: {status.get('LastErrorMessage') or 'Consul reports no reason'}"
    if not status.get("ReplicatedTokenIndex"):
        return "ACL tokens have not been replicated yet"
    return ""


def parse_login(token: Mapping[str, Any]) -> dict[str, Any]:
    """Return the metadata at the end of a login token's description, such as ``{"pod":"shop/web"}``, or nothing."""
    _, brace, rest = str(token.get("Description", "")).partition("{")
    try:
        return dict(json.loads(brace + rest)) if token.get("AuthMethod") else {}
    except ValueError:
        return {}
