"""Compare the data that Consul replicates: ACL tokens, policies, roles and config entries.

Replication indexes can't show a difference, because a restarted server reports the index 0.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from meshkit.base.errors import RejectedError
from meshkit.base.model.changes import Change
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.concurrent_calls import PER_SERVER, call_each
from meshkit.mesh.consul.config_entries import INTENTIONS, PROXY_DEFAULTS, RESOLVER, SERVICE_DEFAULTS
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state.secrets import PROMOTED

KINDS = (
    INTENTIONS,
    PROXY_DEFAULTS,
    RESOLVER,
    SERVICE_DEFAULTS,
    "ingress-gateway",
    "mesh",
    "service-router",
    "service-splitter",
    "terminating-gateway",
)
NEWER_KINDS = (
    "api-gateway",
    "file-system-certificate",
    "http-route",
    "inline-certificate",
    "jwt-provider",
    "tcp-route",
)
"""The kinds of config entries that Consul 1.14 refuses to list."""

OWN_FIELDS = frozenset({"CreateIndex", "ModifyIndex", "SecretID", "Status"})
"""The fields that differ between equal replicas, or that no comparison needs."""

Replica = Mapping[str, Manifest]
"""A datacenter's replicated objects by their names in messages."""


def read(context: Context, datacenter: str) -> Replica:
    """Return a datacenter's copy. Omit the new primary's management token, which the old primary never gets."""
    consul = context.consul(datacenter)
    upcoming = read_secrets(context).upcoming.get(PROMOTED)
    omitted = upcoming.reveal() if upcoming else ""
    tokens = (each for each in consul.tokens() if not each.get("Local") and each.get("SecretID") != omitted)
    found = {_name_token(each): each for each in tokens}
    found |= {f"ACL policy {name}": policy for name, policy in consul.policies().items()}
    found |= {f"ACL role {role['Name']}": role for role in consul.roles()}
    for entries in call_each(lambda kind: dict(_read_entries(consul, kind)), (*KINDS, *NEWER_KINDS), limit=PER_SERVER):
        found |= entries
    return {name: {key: item[key] for key in item.keys() - OWN_FIELDS} for name, item in found.items()}


def list_changes(datacenter: str, own: Replica, primary: str, theirs: Replica) -> Iterator[Change]:
    """Yield what happens to a datacenter's copy when it replicates from a primary."""
    for name in sorted(own.keys() | theirs.keys()):
        if name not in theirs:
            yield Change("delete", name, datacenter, f"{primary} lacks it")
        elif name not in own:
            yield Change("create", name, datacenter, f"{primary} has it, so it returns if you have deleted it")
        elif own[name] != theirs[name]:
            yield Change("replace", name, datacenter, f"{primary} has another version")


def _name_token(token: Manifest) -> str:
    description = f' "{token["Description"]}"' if token.get("Description") else ""
    return f"ACL token {token['AccessorID']}{description}"


def _read_entries(consul: Consul, kind: str) -> Iterator[tuple[str, Manifest]]:
    """Yield the config entries of a kind. Each intention counts by itself, so that messages can name it."""
    with suppress(*([RejectedError] if kind in NEWER_KINDS else [])):
        for entry in consul.config_entries(kind):
            if kind != INTENTIONS:
                yield f"config entry {kind}/{entry['Name']}", entry
                continue
            for source in entry.get("Sources") or ():
                caller = "/".join(filter(None, (source.get("Peer"), source["Name"])))
                action = source.get("Action") or "HTTP permissions"
                yield f"intention from {caller} to {entry['Name']}: {action}", source
