"""Drain the clusters of a release while they change, and remove the exposures that it no longer needs.

Rollbacks and deletions use this class directly, and ``gated_traffic`` extends it for rollouts. A Service that already
exists passes between meshkit and Helm instead of being re-created, so that its callers notice no gap.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.events import Finished
from meshkit.base.kubernetes import MANAGED, merge_values
from meshkit.base.model.exposure import PROXY_LABELS, Exposure
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import Session
from meshkit.deploy import release_records, rendered_objects, routed_services
from meshkit.deploy.app_yaml import Strategy
from meshkit.deploy.release_run import Run
from meshkit.deploy.routed_services import Routes
from meshkit.deploy.traffic_control import TrafficControl
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import desired_exposures
from meshkit.services.expose.planning.exposure_objects import is_own_service
from meshkit.services.rollouts import release_exposures
from meshkit.services.rollouts.release_exposures import MeshLink
from meshkit.services.rollouts.valves import Valves


class MeshTraffic(TrafficControl):
    """The traffic of an installed release, as rollbacks and deletions need it."""

    def __init__(self, link: MeshLink, session: Session[PlainCluster], name: str) -> None:
        self._link = link
        self._name = name
        self._namespace = session.clusters[0].namespace
        self._datacenters = link.find_datacenters(session)
        self._strategy = Strategy.model_validate({})
        self._wanted: dict[str, Exposure] = {}
        self._valves = self._open_valves(self._own)

    @property
    def _own(self) -> Mapping[str, Exposure]:
        return release_exposures.find_own(self._link.context, self._namespace, self._name)

    @property
    def _own_headless(self) -> Mapping[str, Exposure]:
        return release_exposures.find_own(self._link.context, self._namespace, self._name, headless=True)

    def get_routes(self) -> Routes:
        """Return the ports that the proxies serve."""
        return get_routes(self._own.values())

    def begin_rollback(self, run: Run, /) -> None:
        """Take the traffic from unverified clusters, or return it to the old clusters of blue/green."""
        self._wanted = {}
        extent = release_records.find_newest(run.records.values()).extent
        if extent.standby:
            self._switch(extent.standby, [name for name in extent.clusters if name not in extent.standby])
        else:
            self._valves.limit(
                dict.fromkeys(
                    self._find(
                        [
                            name
                            for name, each in run.records.items()
                            if each.last.result in ("running", "failed") and each.last.revision
                        ]
                    ),
                    0,
                )
            )

    def hold(self, run: Run, wave: Sequence[str], /, *, force: bool = False) -> None:
        """Send the wave's requests to other clusters, and wait for the open ones."""
        names = self._find(wave)
        began = run.session.clock.monotonic()
        if not any({*each.datacenters} - {*names} for each in self._own.values()):
            return
        ready = self._valves.find_ready() if force else self._valves.wait_for_substitute(names)
        run.report(wave, "draining")
        self._valves.limit(dict.fromkeys(names, 0))
        self._valves.wait_for_proxies(force=force)
        if ready - {*names}:
            call_each(lambda name: self._valves.wait_for_requests(name, self._strategy.drain_timeout_s), names)
            run.session.observe(
                Finished(
                    "drain",
                    run.session.clock.monotonic() - began,
                    ", ".join(wave),
                    text="requests go to other clusters",
                )
            )

    def admit(self, _: Run, wave: Sequence[str], /, *, force: bool = False) -> None:
        """Remove the wave's limits."""
        self._valves.limit(dict.fromkeys(self._find(wave)))
        self._valves.wait_for_proxies(force=force)

    def finish(self, run: Run, /) -> None:
        """Remove all limits, and the parts of exposures that no installed revision uses."""
        sites = run.session.each(
            lambda each: run.read(each.name),
            [
                each
                for each in run.session.clusters
                if each.name in self._datacenters and run.records[each.name].last.is_finished
            ],
        )
        objects = {self._datacenters[name]: each.current.objects for name, each in sites.items()}
        own = self._own
        context = self._narrow(objects)
        for name, each in objects.items():
            _take_back(context.kube[name], own.values(), each)
        if context.federation != self._link.context.federation:
            self._link.update(context, [*own.values(), *self._own_headless.values()])
            self._valves = self._open_valves(self._own)
        self._valves.limit(dict.fromkeys(objects))

    def _narrow(self, objects: Mapping[str, Sequence[Manifest]]) -> Context:
        known = {each.name: each for each in self._link.context.federation.exposures}
        for name, each in self._own.items():
            known[name] = release_exposures.narrow(replace(each, callers=self._wanted.get(name, each).callers), objects)
        context = desired_exposures.with_exposures(self._link.context, known.values())
        for name, each in self._own_headless.items():
            known[name] = self._settle(context, each, objects)
            context = desired_exposures.with_exposures(context, known.values())
        return context

    def _settle(self, context: Context, exposure: Exposure, objects: Mapping[str, Sequence[Manifest]]) -> Exposure:
        return release_exposures.settle_headless(context, exposure, objects)

    def _switch(
        self,
        active: Sequence[str],
        idle: Sequence[str],
        test: Callable[[Callable[[], None]], None] = lambda shift: shift(),
    ) -> None:
        """Move all requests at once. Drain the idle clusters only after the active ones have passed the test."""
        new = self._find(active)
        old = self._find(idle)
        self._valves.limit(
            {name: 0 for name in new if any(name in self._valves.rules.get_drained(each) for each in self._own)},
            dict.fromkeys(new, False),
        )
        self._valves.wait_until_ready(new)
        test(partial(self._valves.limit, dict.fromkeys(new) | dict.fromkeys(old, 0)))
        self._valves.limit(dict.fromkeys(old), dict.fromkeys(old, bool(new)))
        self._valves.wait_for_proxies()

    def _find(self, clusters: Iterable[str]) -> list[str]:
        return [self._datacenters[name] for name in clusters if name in self._datacenters]

    def _open_valves(self, names: Collection[str]) -> Valves:
        return Valves(
            self._link.context,
            [each for name, each in self._own.items() if name in names],
            skip_unreachable=self._link.skip_unreachable,
        )


def get_routes(exposed: Iterable[Exposure]) -> Routes:
    """Return the routes for the Services of these exposures."""
    return {each.hostname: {str(port.port): port.proxy_port for port in each.ports} for each in exposed}


def hand_over(kube: Kube, exposed: Iterable[Exposure]) -> None:
    """Let Helm adopt an imported Service. For a chart's Service, create the one for its pods in advance."""
    for each in exposed:
        ref = Ref("Service", each.hostname, each.namespace)
        ownership = rendered_objects.get_ownership(each.release, each.namespace)
        found = kube.get(ref)
        if found and is_own_service(found):
            kube.patch(ref, merge_values(ownership, {"metadata": {"labels": dict.fromkeys(PROXY_LABELS)}}))
        elif found and not routed_services.is_routed(found) and not kube.get(replace(ref, name=each.service)):
            kube.create(merge_values(routed_services.create_pods_service(found), ownership))


def _take_back(kube: Kube, exposed: Iterable[Exposure], installed: Sequence[Manifest]) -> None:
    """Undo ``hand_over`` for the Services that the installed revision doesn't contain."""
    known = rendered_objects.get_services(installed)
    for each in exposed:
        names = (each.hostname, each.service)
        for ref in (Ref("Service", name, each.namespace) for name in names if name not in known):
            if (found := kube.get(ref)) and rendered_objects.belongs_to(found, each.release, each.namespace):
                if routed_services.is_routed(found):
                    kube.patch(ref, {"metadata": {"labels": MANAGED | PROXY_LABELS}})
                elif ref.name != each.hostname:  # otherwise, the user has replaced the imported Service
                    kube.delete(ref)
