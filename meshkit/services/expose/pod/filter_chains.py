"""Create filter chains, choose one for each new connection, and keep each exactly as long as connections use it.

A chain's name contains a digest of its filters, so a changed chain is a new one. A listener's matcher selects a chain
always, by weight, or by the ALPN names that a calling proxy offers.

Envoy keeps a replaced listener for a fixed time, and then closes the connections of its removed chains. Here, that time
is zero. Instead, a replaced chain stays in its listener, where no matcher selects it, until its last connection ends.
So a change of the configuration ends no connection, and leaving a chain out ends exactly its connections.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from meshkit.services.expose.pod import envoy_telemetry
from meshkit.services.expose.pod.envoy_parts import UNLIMITED, create_extension, encode
from meshkit.services.expose.pod.proxy_view import Json

GAUGE = "connection_limit.{}.active_connections"
PATTERN = r"^connection_limit\."

CLOSED: Json = {"name": "closed"}
"""A chain without filters, which closes its connections."""


def create_chain(owner: str, filters: Sequence[Json], **more: Any) -> Json:
    """Return a chain that counts its connections. Its name is ``OWNER.DIGEST``, so a changed chain is a new one."""
    digest = hashlib.sha256(encode([filters, more]).encode()).hexdigest()[:12]
    name = f"{owner}.{digest}"
    kind = "filters.network.connection_limit.v3.ConnectionLimit"
    counter = create_extension("count", kind, stat_prefix=name, max_connections=UNLIMITED)
    return {"name": name, "filters": [counter, *filters], **more}


def _select(chain: Json) -> Json:
    """Return the action with which a matcher gives a connection to a chain."""
    name = {"@type": "type.googleapis.com/google.protobuf.StringValue", "value": chain["name"]}
    return {"action": {"name": "chain", "typed_config": name}}


class ChainKeeper:
    """Adds the replaced chains that may have connections to new listeners. ``written`` are those that Envoy has."""

    def __init__(self, written: Iterable[Json]) -> None:
        self._written = {each["name"]: each for each in written}
        self.replaced: frozenset[str] = frozenset()
        self._idle_once: frozenset[str] = frozenset()
        self.unused: frozenset[str] = frozenset()
        """The replaced chains that the next listeners will lack."""

    def add_replaced(self, wanted: Iterable[Json], lost_owners: Collection[str]) -> list[Json]:
        """Return the listeners to write. Leave out the replaced chains of ``lost_owners``, to end their connections."""
        listeners = {each["name"]: each for each in wanted}
        replaced: set[str] = set()
        for name, old in self._written.items():
            new = listeners.get(name) or _close(old)
            skipped = {CLOSED["name"], *(each["name"] for each in new["filter_chains"])}
            kept = [
                each
                for each in old["filter_chains"]
                if each["name"] not in skipped and self._is_needed(each["name"], lost_owners)
            ]
            if kept:
                listeners[name] = new | {"filter_chains": [*new["filter_chains"], *kept]}
                replaced.update(each["name"] for each in kept)
        self._written = listeners
        self.replaced = frozenset(replaced)
        self._idle_once &= replaced
        self.unused = frozenset()
        return list(listeners.values())

    def add_reading(self, gauges: Mapping[str, int]) -> None:
        """Find the unused chains. That takes two readings, because Envoy's workers apply listeners after a delay."""
        idle = frozenset(name for name in self.replaced if not gauges.get(GAUGE.format(name)))
        self.unused = idle & self._idle_once
        self._idle_once = idle

    def _is_needed(self, name: str, lost_owners: Collection[str]) -> bool:
        return name not in self.unused and name.rpartition(".")[0] not in lost_owners


def _close(listener: Json) -> Json:
    """Return a listener that closes all new connections."""
    return listener | {"filter_chains": [CLOSED], "filter_chain_matcher": {"on_no_match": _select(CLOSED)}}


ALPN = create_extension("alpn", "matching.common_inputs.network.v3.ApplicationProtocolInput")
"""The offered names, in the form ``'first','second'``."""

SOURCE_PORT = create_extension("port", "matching.common_inputs.network.v3.SourcePortInput")
MILLION = 1_000_000


class Choice(NamedTuple):
    """A matcher, and the chains that it selects."""

    matcher: Json
    chains: Sequence[Json]


def choose_always(chain: Json) -> Choice:
    """Give all connections to one chain."""
    return Choice({"on_no_match": _select(chain)}, [chain])


def choose_by_weight(weighted: Sequence[tuple[Json, int]]) -> Choice:
    """Split the connections by a hash of the client's port."""
    total = sum(weight for _, weight in weighted)
    reached = 0
    rules = []
    for chain, weight in weighted[:-1]:
        reached += weight
        share = {"default_value": {"numerator": MILLION * reached // total, "denominator": "MILLION"}}
        kind = "matching.input_matchers.runtime_fraction.v3.RuntimeFraction"
        is_in_share = create_extension("share", kind, runtime_fraction=share)
        rules.append(_create_rule({"input": SOURCE_PORT, "custom_match": is_in_share}, chain))
    chains = [chain for chain, _ in weighted]
    return Choice(_create_list(rules, chains[-1]), chains)


def choose_by_alpn(
    leading: Mapping[tuple[str, ...], Json], anywhere: Mapping[str, Json], default: Json = CLOSED
) -> Choice:
    """Look the first ALPN names up in ``leading``. Then search for those in ``anywhere``, one after the other."""
    rules = [
        _create_rule({"input": ALPN, "value_match": {"contains": _quote(name)}}, chain)
        for name, chain in anywhere.items()
    ]
    matcher = _create_list(rules, default)
    if leading:
        # With affinity, the first name has a suffix.
        by_prefix = {_quote(*names).removesuffix("'"): _select(chain) for names, chain in leading.items()}
        tree = {"input": ALPN, "prefix_match_map": {"map": by_prefix}}
        matcher = {"matcher_tree": tree, "on_no_match": {"matcher": matcher}}
    chains = {each["name"]: each for each in (default, *anywhere.values(), *leading.values())}
    return Choice(matcher, list(chains.values()))


def _create_list(rules: Sequence[Json], default: Json) -> Json:
    matcher: Json = {"on_no_match": _select(default)}
    if rules:
        matcher["matcher_list"] = {"matchers": rules}
    return matcher


def _create_rule(predicate: Json, chain: Json) -> Json:
    return {"predicate": {"single_predicate": predicate}, "on_match": _select(chain)}


def _quote(*names: str) -> str:
    return ",".join(f"'{name}'" for name in names)


def create_tcp_proxy(
    log_format: str = "",
    access_logs: Sequence[Json] = (),
    max_connect_attempts: int = 1,
    **settings: Any,
) -> Json:
    """Return a filter without an idle timeout. ``log_format`` is for the log from which the agent counts."""
    return create_extension(
        "tcp",
        "filters.network.tcp_proxy.v3.TcpProxy",
        stat_prefix="tcp",
        idle_timeout="0s",
        max_connect_attempts=max_connect_attempts,
        access_log=[envoy_telemetry.create_text_log(log_format), *access_logs] if log_format else list(access_logs),
        **settings,
    )
