"""Refuse probes with options that the mesh probe of an earlier version would reject or ignore."""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.errors import UsageError
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.session import AnySession
from meshkit.probes import target_json
from meshkit.probes.control import agent_reader
from meshkit.probes.evaluation import expect
from meshkit.probes.probe import NEW_FIELDS, Probe
from meshkit.probes.probe_spec import ProbeSpec


def check_run(session: AnySession, cluster: Cluster, probes: Iterable[Probe]) -> None:
    """Raise UsageError if a cluster's agent is too old for the probes of a run."""
    options = set()
    for probe in probes:
        options |= {name for name in NEW_FIELDS if getattr(probe.target, name, None)}
        options |= {where[0] for where, _ in target_json.find_references(probe.target)}
        if probe.retries:
            options.add("retries")
    _require(session, cluster, options)


def check_schedule(session: AnySession, cluster: Cluster, entries: Iterable[ProbeSpec]) -> None:
    """Raise UsageError if a cluster's agent is too old for the entries of a schedule."""
    options: set[str] = set()
    for entry in entries:
        options |= NEW_FIELDS.intersection(entry.target)
        options |= {where[0] for where in entry.find_references()}
        options |= {name for name in ("retries", "labels") if getattr(entry, name)}
        options |= {each.text for text in entry.expect for each in expect.parse(text) if each.unit in expect.LONG_UNITS}
    _require(session, cluster, options)


def _require(session: AnySession, cluster: Cluster, options: set[str]) -> None:
    if not options or isinstance(cluster, PlainCluster):  # these clusters always get the current agent
        return
    if "secrets" not in agent_reader.read_page(session, cluster, "/health"):
        text = f"the mesh probe is too old for {', '.join(sorted(options))}"
        raise UsageError(text, "upgrade the mesh probes: meshkit federate", scope=cluster.name)
