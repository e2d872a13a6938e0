"""Ask the hosts of a MongoDB URL and the members that they advertise, as a driver does."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import is_address
from meshkit.base.protocols.mongodb import PRIMARY
from meshkit.base.protocols.urls import MongoOptions
from meshkit.diagnosis.trace.plain.arguments import Target, parse_target
from meshkit.diagnosis.trace.plain.circumstances import ReplicaSet
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.negotiation import LISTEN_S
from meshkit.diagnosis.trace.plain.pod.messages import Lookup, Question, Request

MAX_MEMBERS = 50
"""The most members that a replica set can have."""


def discover(agent: Agent, target: Target, options: MongoOptions, timeout_s: float) -> ReplicaSet:
    """Return the result of each host. Choose the first one that fails for the full trace, or else the primary."""
    found = ReplicaSet(options)
    found.seeds = [target.authority, *(Target(host, port).authority for host, port in options.other_hosts)]
    if options.uses_srv:
        lookup = agent.resolve(Question(f"_mongodb._tcp.{target.host}", wants_srv=True))
        found.seeds = lookup.addresses
        found.failed_srv = lookup if lookup.error else None
    template = Request("", 0, scheme=target.scheme, timeout_s=timeout_s, listen_s=LISTEN_S)
    _ask(agent, found, found.seeds, template)
    _ask(agent, found, [each for each in found.advertised if each not in found.results], template)
    answers = found.answers
    failing = [name for name in found.results if name not in answers]
    primaries = [name for name, each in answers.items() if each.reply == PRIMARY]
    found.traced = next(iter((*failing, *primaries, *answers)), "")
    return found


def choose_target(target: Target, replica_set: ReplicaSet) -> Target:
    """Return the host that gets the full trace."""
    member = _parse_member(replica_set.traced) or target
    return Target(member.host, member.port, target.scheme)


def _ask(agent: Agent, found: ReplicaSet, names: Sequence[str], template: Request) -> None:
    members = {name: member for name in names[:MAX_MEMBERS] if (member := _parse_member(name))}
    hosts = [each.host for each in members.values() if not is_address(each.host)]
    lookups = dict(zip(hosts, agent.run([Question(each) for each in hosts]), strict=True))
    requests = {}
    for name, member in members.items():
        found.results[name] = lookup = lookups.get(member.host, Lookup([member.host]))
        if lookup.addresses:
            requests[name] = replace(template, address=lookup.addresses[0], port=member.port, host=member.host)
    found.results.update(zip(requests, agent.run(list(requests.values())), strict=True))


def _parse_member(name: str) -> Target | None:
    try:
        return parse_target(f"tcp://{name}")
    except UsageError:
        return None
