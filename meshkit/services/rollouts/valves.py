"""Limit the share of a release's requests that datacenters get.

Proxies ignore a limit while no other datacenter is ready. So no limit that a killed run leaves can cause an outage.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ConflictError, DeadlineError
from meshkit.base.events import Note
from meshkit.base.model.exposure import Exposure
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_config, proxy_status, traffic_rules
from meshkit.services.expose.pod.proxy_names import DENIED, NO_APPLICATION, READY, UNKNOWN, UNREACHABLE, WHOLE
from meshkit.services.expose.traffic_rules import Rules

TASK = "traffic"
READY_S = 45.0


class Valves:
    """The traffic rules for some exposures. Datacenters that are unreachable at the start are left out."""

    def __init__(self, context: Context, exposed: Sequence[Exposure], *, skip_unreachable: bool) -> None:
        copies = traffic_rules.read(context)
        places = proxy_config.find_places(exposed)
        for name, error in copies.errors.items():
            if not skip_unreachable and any(place.datacenter == name for place in places):
                error.add_note(
                    "the callers there would keep sending requests to clusters that are being upgraded. "
                    "To accept that, add --skip-unreachable"
                )
                raise error
        self.context = context.limit_to(*(dc for dc in context.clusters if dc.name in copies.found))
        self.rules = copies.newest
        self._exposed = exposed
        self._places = [place for place in places if place.datacenter in copies.found]

    def get_full_share(self, exposure: Exposure, name: str) -> float:
        """Return a datacenter's share by the user's weights, or else an equal one. A drained datacenter has none."""
        weights = self.rules.weights.get(exposure.name) or dict.fromkeys(exposure.datacenters, 1)
        used = {each: weight for each, weight in weights.items() if each not in self.rules.get_drained(exposure.name)}
        return used.get(name, 0) / (sum(used.values()) or 1)

    def limit(self, percents: Mapping[str, int | None], drained: Mapping[str, bool] | None = None) -> None:
        """Give datacenters a percentage of their full share, or no limit.

        Drain or undrain others in the same change.
        """

        def write() -> str:
            copies = traffic_rules.read(self.context)
            self.rules = copies.newest
            try:
                self.rules = traffic_rules.write(self.context, copies, self._change(percents, drained or {}))
            except ConflictError as error:  # as by the rollout of another release
                return error.text
            self._places = [place for place in self._places if place.datacenter in copies.found]
            return ""

        self.context.wait(TASK, "", write)

    def wait_for_proxies(self, *, force: bool = False) -> None:
        """Wait until all proxies use the rules. With ``force``, a broken proxy only delays the caller."""
        try:
            traffic_rules.wait_for_rules(
                replace(self.context, timeout_s=min(READY_S, self.context.timeout_s)), self._places, self.rules.version
            )
        except DeadlineError as error:
            if not force:
                raise
            self.context.observe(Note(f"continuing, although the wait for the proxies {error.text}"))

    def wait_for_requests(self, name: str, timeout_s: float) -> None:
        """Wait until a datacenter has no open requests. Long connections only delay a rollout."""
        try:
            self.context.wait(
                TASK,
                name,
                partial(traffic_rules.find_open, self.context, self._exposed, self._places, name),
                timeout_s=timeout_s,
            )
        except DeadlineError as error:
            self.context.observe(Note(f"continuing, although the drain {error.text}", name))

    def find_ready(self) -> set[str]:
        """Return the datacenters that can serve all exposures to all callers."""
        states = self._read_states()
        return {name for name, _ in states} - {name for name, state in states if state != READY}

    def wait_for_substitute(self, names: Collection[str]) -> set[str]:
        """Wait until a verified datacenter can take the requests of these, if they have any. Return the ready ones."""
        unverified = {name for each in self._exposed for name in self.rules.shares.get(each.name, ())}
        ready: set[str] = set()

        def pending() -> str:
            nonlocal ready
            ready = self.find_ready()
            serving = ready - unverified
            are_last = serving and serving <= {*names}
            return f"no other cluster can take the requests of {', '.join(names)}" if are_last else ""

        hint = (
            "upgrade an unhealthy cluster first with --canary, or undrain one. To see their states, run: "
            "meshkit expose list"
        )
        self.context.wait(TASK, "", pending, timeout_s=min(READY_S, self.context.timeout_s), hint=hint)
        return ready

    def wait_until_ready(self, names: Collection[str], *, needs_pods: bool = True) -> None:
        """Wait until all callers can use these datacenters, or without ``needs_pods``, can reach their proxies."""

        def pending() -> str:
            has_pods = (READY, NO_APPLICATION)  # the gate reports pods that accept no connections
            states = [(name, state) for name, state in self._read_states() if name in names and state not in has_pods]
            return next(
                (
                    f"callers report {name} as: {state}"
                    for name, state in states
                    if needs_pods or state in (UNREACHABLE, DENIED, UNKNOWN)
                ),
                "",
            )

        self.context.wait(
            TASK, "", pending, timeout_s=min(READY_S, self.context.timeout_s), hint="find the cause: meshkit check"
        )

    def _read_states(self) -> list[tuple[str, str]]:
        """Return a state for each exposure and datacenter.

        One ready port suffices, because releases can add ports. But callers must not have failed over on another.
        """
        statuses, _ = proxy_status.read_places(self.context, self._places)
        found = []
        for each in self._exposed:
            ports = [proxy_status.get_states(replace(each, ports=(port,)), statuses) for port in each.ports]
            for name in each.datacenters:
                states = [port[name] for port in ports]
                found.append((name, next((state for state in (NO_APPLICATION, READY) if state in states), states[0])))
        return found

    def _change(self, percents: Mapping[str, int | None], drains: Mapping[str, bool]) -> Rules:
        shares = dict(self.rules.shares)
        drained = dict(self.rules.drained)
        for each in self._exposed:
            kept = {name: share for name, share in shares.get(each.name, {}).items() if name not in percents}
            shares[each.name] = kept | {
                name: math.ceil(WHOLE * percent / 100 * self.get_full_share(each, name))
                for name, percent in percents.items()
                if percent is not None
            }
            drained[each.name] = sorted(
                name for name in {*drained.get(each.name, ()), *drains} if drains.get(name, True)
            )
        return replace(
            self.rules, shares={k: v for k, v in shares.items() if v}, drained={k: v for k, v in drained.items() if v}
        )
