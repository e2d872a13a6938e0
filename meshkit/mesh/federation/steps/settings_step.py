"""Write ACL policies, ACL tokens, the gateways' settings and the default-deny intention to the primary.

Consul replicates them to the other datacenters, where mesh gateways become ready when their token arrives.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Sequence
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.concurrent_calls import PER_SERVER, call_each, collect_together, write_each
from meshkit.mesh.consul import acl, config_entries
from meshkit.mesh.consul.config_entries import ANY, DEFAULT_DENY, GATEWAY_NAME, GLOBAL, PROXY_DEFAULTS, SERVICE_DEFAULTS
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation import entry_store
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.shared_state import read_secrets

TASK = "settings"
_DEFAULTS = "proxy-defaults with gateway mode local and keepalives"
_LIMITS = "service-defaults with the mesh gateways' connection limits"


def plan(context: Context) -> tuple[Change, ...]:
    """Return the policies, tokens and config entries that are missing or not up to date in the primary.

    Return all of them if no server responds.
    """
    primary = context.federation.primary
    try:
        consul = context.consul(primary.name)
        finders = (_policies, _find_tokens, _find_entries)
        return tuple(collect_together(*(partial(find, context, consul) for find in finders)))
    except MeshkitError:
        missing = ("ACL policies and tokens", _DEFAULTS, _LIMITS, "default-deny intention")
    return tuple(Change("create", what, primary.name) for what in missing)


def act(context: Context) -> None:
    """Wait for a leader in the primary, then write policies, tokens and config entries."""
    primary = context.federation.primary
    context = mesh_workloads.watch_consul(context, *context.federation.datacenters)
    context.wait(TASK, primary.name, lambda: find_blocker(context, primary), pods={primary.name: SERVER_SELECTOR})
    consul = context.consul(primary.name)
    # Don't wait for empty secondaries. They need the primary's gateway 5 s after their start, and it needs its token.
    stored = _read_tokens(context, consul)
    if not any(stored):
        require_data(context, None, [dc for dc in context.federation.secondaries if dc.name not in context.empty])
    context.empty.clear()
    for dc in _find_restarts(context, stored):
        mesh_workloads.request_restart(context, dc)
    write_acls(context, consul)
    write_entries(context)


def find_blocker(context: Context, datacenter: Datacenter) -> str:
    """Return why Consul can't process writes yet. Raise UnreachableError while the management token is missing."""
    consul = context.consul(datacenter.name)
    if not consul.leader():
        return "Consul servers have no leader yet"
    consul.policies()
    return ""


def _policies(context: Context, consul: Consul) -> Iterator[Change]:
    primary = context.federation.primary
    wanted = get_chart(context.federation).tokens.policies
    held = consul.policy_rules(wanted)
    for name, rules in wanted.items():
        if name not in held:
            yield Change("create", f"ACL policy {name}", primary.name)
        elif held[name] != rules:
            yield Change("update", f"ACL policy {name}", primary.name, "its rules have changed")


def _find_tokens(context: Context, consul: Consul) -> Iterator[Change]:
    primary = context.federation.primary.name
    stored = _read_tokens(context, consul)
    for spec, held in zip(_tokens(context), stored, strict=True):
        if held is None or not spec.matches(held):
            yield Change("update" if held else "create", f"ACL token {spec.name}", primary)
    yield from map(mesh_workloads.create_restart_change, _find_restarts(context, stored))


def _find_entries(context: Context, consul: Consul) -> Iterator[Change]:
    primary = context.federation.primary.name
    defaults = next(iter(consul.config_entries(PROXY_DEFAULTS)), None)
    if config_entries.with_gateway_settings(defaults) is not defaults:
        yield Change("update" if defaults else "create", _DEFAULTS, primary)
    limits = next((entry for entry in consul.config_entries(SERVICE_DEFAULTS) if entry["Name"] == GATEWAY_NAME), None)
    if config_entries.with_gateway_limits(limits) is not limits:
        yield Change("update" if limits else "create", _LIMITS, primary)
    if DEFAULT_DENY not in config_entries.intentions(consul.config_entries(config_entries.INTENTIONS)):
        yield Change("create", "default-deny intention", primary)


def require_data(context: Context, consul: Consul | None, secondaries: Sequence[Datacenter]) -> None:
    """Raise MeshkitError if the primary has lost data that secondaries have. ``consul`` is None for a new primary.

    Otherwise, the other datacenters would delete all their tokens and intentions as soon as they replicate from the
    primary.
    """
    if consul and any(_read_tokens(context, consul)):
        return

    found = set()

    def look(dc: Datacenter) -> None:
        def pending() -> str:
            consul = context.consul(dc.name)  # raises UnreachableError while the servers start
            if any(_read_tokens(context, consul)):
                found.add(dc.name)
            return ""

        mesh_workloads.watch_consul(context, dc).wait(TASK, dc.name, pending, pods={dc.name: SERVER_SELECTOR})

    context.each(look, secondaries)
    if found:
        raise MeshkitError(
            "the primary has lost its tokens and intentions. New tokens would make the other datacenters delete their "
            "tokens and intentions",
            hint="restore the data from a backup: meshkit restore FILE",
            scope=context.federation.primary.name,
        )


def write_acls(context: Context, consul: Consul) -> None:
    """Create or update the ACL policies and tokens in the primary."""
    policies = get_chart(context.federation).tokens.policies
    write_each(lambda name: consul.write_policy(name, policies[name], f"created by meshkit: {name}"), policies)
    write_each(partial(_write_token, context, consul), _tokens(context))


def _write_token(context: Context, consul: Consul, spec: acl.TokenSpec) -> None:
    secret = read_secrets(context).tokens[spec.name].reveal()
    held = consul.token(secret)
    if held is None or not spec.matches(held):
        consul.write_token(secret, create_accessor(secret), spec.body())


def _read_tokens(context: Context, consul: Consul) -> list[Manifest | None]:
    """Return what Consul stores for each of ``_tokens``."""
    secrets = [read_secrets(context).tokens[spec.name].reveal() for spec in _tokens(context)]
    return call_each(consul.token, secrets, limit=PER_SERVER)


def _find_restarts(context: Context, stored: Sequence[Manifest | None]) -> list[Datacenter]:
    """Return the datacenters whose servers must restart. ``stored`` is the result of ``_read_tokens``."""
    missing = [spec.name for spec, held in zip(_tokens(context), stored, strict=True) if held is None]
    return mesh_workloads.find_envoys_without_token(context, missing)


def write_entries(context: Context) -> None:
    """Write the default-deny intention, the proxy defaults and the gateways' limits. Keep other settings."""
    get_chart(context.federation).config_entries.wait_until_writable(context, TASK)
    entries = chart_choice.create_entry_store(context)
    entry_store.rewrite(
        entries, lambda _, entry: config_entries.with_gateway_settings(entry), [GLOBAL], kind=PROXY_DEFAULTS
    )
    entry_store.rewrite(
        entries, lambda _, entry: config_entries.with_gateway_limits(entry), [GATEWAY_NAME], kind=SERVICE_DEFAULTS
    )
    entry_store.rewrite(entries, lambda _, entry: _with_default_deny(entry), [ANY])


def _with_default_deny(entry: Manifest | None) -> Manifest | None:
    if entry and DEFAULT_DENY in config_entries.intentions([entry]):
        return entry
    return config_entries.with_intention(entry, DEFAULT_DENY)


def _tokens(context: Context) -> tuple[acl.TokenSpec, ...]:
    federation = context.federation
    return get_chart(federation).tokens.create_specs([dc.name for dc in federation.datacenters])


def create_accessor(secret: str) -> str:
    """Return the accessor ID for a new token. The ID depends on the secret, so interrupted runs leave no duplicates."""
    return str(uuid.uuid5(uuid.UUID(secret), "meshkit"))
