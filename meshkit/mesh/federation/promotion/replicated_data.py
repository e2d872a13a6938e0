"""Compare the data that Consul replicates, and list what a promotion leaves behind or loses.

Consul replicates ACL tokens, policies, roles and config entries. meshkit compares their content, because a restarted
server reports the replication index 0. All other data stays in the old primary.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime

from meshkit.base.errors import RejectedError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Promotion
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.concurrent_calls import PER_SERVER, call_each
from meshkit.mesh.consul.config_entries import INTENTIONS, PROXY_DEFAULTS, RESOLVER, SERVICE_DEFAULTS
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_files import PROMOTED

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


LOCAL_DATA = "KV entries, local ACL tokens, ACL auth methods and prepared queries"


def list_losses(context: Context, promotion: Promotion) -> tuple[Change, ...]:
    """Return the losses of a promotion. The context has only the reachable datacenters."""
    if promotion.is_forced:
        return (*_list_unknown(context, promotion), *_compare_survivors(context, promotion))
    counts = context.consul(promotion.old).count_local_data()
    why = f"Consul doesn't replicate these, so they stay until {promotion.old} leaves"
    return tuple(Change("keep", f"{kind}: {count:,}", promotion.old, why) for kind, count in counts.items() if count)


def _list_unknown(context: Context, promotion: Promotion) -> Iterator[Change]:
    for name in promotion.lost:
        yield Change("delete", f"all {LOCAL_DATA}", name, "only the unreachable cluster and backups have them")
    status = context.consul(promotion.new).acl_replication()
    last = datetime.fromisoformat(status.get("LastSuccess") or "0001-01-01T00:00:00Z")
    # A server that has restarted without the primary reports the year 1.
    since = f", which last succeeded at {last.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC" if last.year > 1 else ""
    yield Change(
        "delete",
        f"changes that were not replicated to {promotion.new}{since}",
        promotion.old,
        "meshkit can't know them, so a token or permission that you deleted shortly before the outage can be back",
    )


def _compare_survivors(context: Context, promotion: Promotion) -> Iterator[Change]:
    found = context.each(lambda dc: read(context, dc.name))
    for name, own in found.items():
        yield from list_changes(name, own, promotion.new, found[promotion.new])
