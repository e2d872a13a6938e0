"""Create the matchers that choose a filter chain for each new connection."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from meshkit.services.expose.pod.chains import CLOSED, select
from meshkit.services.expose.pod.envoy_parts import create_extension
from meshkit.services.expose.pod.view import Json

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
    return Choice({"on_no_match": select(chain)}, [chain])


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
        by_prefix = {_quote(*names).removesuffix("'"): select(chain) for names, chain in leading.items()}
        tree = {"input": ALPN, "prefix_match_map": {"map": by_prefix}}
        matcher = {"matcher_tree": tree, "on_no_match": {"matcher": matcher}}
    chains = {each["name"]: each for each in (default, *anywhere.values(), *leading.values())}
    return Choice(matcher, list(chains.values()))


def _create_list(rules: Sequence[Json], default: Json) -> Json:
    matcher: Json = {"on_no_match": select(default)}
    if rules:
        matcher["matcher_list"] = {"matchers": rules}
    return matcher


def _create_rule(predicate: Json, chain: Json) -> Json:
    return {"predicate": {"single_predicate": predicate}, "on_match": select(chain)}


def _quote(*names: str) -> str:
    return ",".join(f"'{name}'" for name in names)
