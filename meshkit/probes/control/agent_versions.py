"""Refuse probes with options that the mesh probe of an earlier version would reject or ignore."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from meshkit.base.errors import UsageError
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.session import AnySession
from meshkit.probes import target_json
from meshkit.probes.control import agent_reader
from meshkit.probes.evaluation import expect
from meshkit.probes.probe import AGENT_LEVEL, NEW_FIELDS, RECENT_FIELDS, Probe
from meshkit.probes.probe_spec import ProbeSpec

RECENT_CHECK_KEYS = frozenset({"exists", "optional"})
OLD_OAUTH2_KEYS = frozenset({"token_url", "client_id", "client_secret", "scopes", "parameters", "roots"})
LARGE_SCHEDULE = "a schedule of this size"


def check_run(session: AnySession, cluster: Cluster, probes: Iterable[Probe]) -> None:
    """Raise UsageError if a cluster's agent is too old for the probes of a run."""
    options = set()
    recent: set[str] = set()
    for probe in probes:
        recent.update(_find_recent(probe.as_json()["target"]))
        options |= {name for name in NEW_FIELDS if getattr(probe.target, name, None)}
        options |= {where[0] for where, _ in target_json.find_references(probe.target)}
        if probe.retries:
            options.add("retries")
    _require(session, cluster, options, recent)


def check_schedule(session: AnySession, cluster: Cluster, entries: Iterable[ProbeSpec]) -> None:
    """Raise UsageError if a cluster's agent is too old for the entries of a schedule."""
    options: set[str] = set()
    recent: set[str] = set()
    for entry in entries:
        recent.update(_find_recent(entry.target))
        options |= NEW_FIELDS.intersection(entry.target)
        options |= {where[0] for where in entry.find_references()}
        options |= {name for name in ("retries", "labels") if getattr(entry, name)}
        options |= {each.text for text in entry.expect for each in expect.parse(text) if each.unit in expect.LONG_UNITS}
    _require(session, cluster, options, recent)


def check_size(session: AnySession, cluster: Cluster, *, is_packed: bool) -> None:
    """Raise UsageError if a cluster's agent can't read a compressed schedule."""
    _require(session, cluster, set(), {LARGE_SCHEDULE} if is_packed else set())


def _find_recent(target: Mapping[str, Any]) -> Iterator[str]:
    """Yield the options of a target that agents before ``AGENT_LEVEL`` 1 reject."""
    yield from (key for key in RECENT_FIELDS if target.get(key))
    for check in target.get("checks", ()):
        yield from RECENT_CHECK_KEYS.intersection(check)
        if "https" in check and "hop" in check:
            yield "https with hop"
    if oauth2 := target.get("auth", {}).get("oauth2"):
        texts = (oauth2["token_url"], oauth2["client_id"], *oauth2.get("parameters", {}).values())
        has_references = not all(isinstance(each, str) for each in texts)
        if oauth2.keys() - OLD_OAUTH2_KEYS or "client_secret" not in oauth2 or has_references:
            yield "these options of oauth2"
    if any(header.lower().startswith(("connection:", "keep-alive:")) for header in target.get("headers", ())):
        yield "the header Connection"


def _require(session: AnySession, cluster: Cluster, options: set[str], recent: set[str]) -> None:
    if not (options or recent) or isinstance(cluster, PlainCluster):  # these clusters always get the current agent
        return
    health = agent_reader.read_page(session, cluster, "/health")
    unknown = (set() if "secrets" in health else options) | (recent if health.get("level", 0) < AGENT_LEVEL else set())
    if unknown:
        text = f"the mesh probe is too old for {', '.join(sorted(unknown))}"
        raise UsageError(text, "upgrade the mesh probes: meshkit federate", scope=cluster.name)
