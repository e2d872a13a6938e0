"""Define ``Mesh``, the operations of the Python API on an existing federation."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Literal, TypedDict, Unpack

from meshkit.api.python_arguments import Duration, File, Load, Passphrase, as_bytes, as_pairs, as_texts
from meshkit.base import denials
from meshkit.base.config.units import parse_duration_option
from meshkit.base.model.exposure import ExposeRequest, Jwt
from meshkit.base.model.federation_state import FederationState, SiteState
from meshkit.mesh.consul.config_entries import Action, Intention

if TYPE_CHECKING:
    from meshkit.api.operation_results import CheckReport, ExposedService, NamespaceProxies, Result
    from meshkit.base.model.grants import Grant
    from meshkit.clusters.procedures import Step
    from meshkit.diagnosis.connectivity.connectivity_results import ConnectivityReport
    from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
    from meshkit.mesh.federation.caller import Caller
    from meshkit.mesh.federation.context import Context
    from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
    from meshkit.probes.bandwidth.bandwidth_report import BandwidthReport
    from meshkit.probes.nodes.node_report import NodeReport
    from meshkit.probes.probe_report import ProbeReport
    from meshkit.services.access.access_changes import RuleChange
    from meshkit.services.expose.requests.request_listing import RequestReport
    from meshkit.services.expose.steering import Steering
    from meshkit.services.expose.traffic_flows import TrafficReport


class Timing(TypedDict, total=False):
    """The ``count`` or ``duration`` of a run, the ``interval`` or ``rate`` of its probes, and their limits."""

    count: int
    duration: Duration
    interval: Duration
    rate: float
    timeout: Duration
    retries: int


class Mesh:
    """A federation, from ``Fleet.mesh``. Each method reads its current state, and works like a command."""

    def __init__(self, attend: Callable[[], AbstractContextManager[Caller]], choice: FederationChoice) -> None:
        self._attend = attend
        self._choice = choice

    def status(self) -> FederationState:
        """Return the state of datacenters and links, and all problems. An unreachable cluster is one of these."""
        from meshkit.api import health_reports

        with self._read() as (_, context):
            return health_reports.read_status(context)

    def check(self, *, deep: bool = False) -> CheckReport:
        """Run the health checks. ``deep`` also traces all paths and checks every service."""
        from meshkit.api import health_reports

        with self._read(partial=deep) as (_, context):
            return health_reports.check_deep(context) if deep else health_reports.check(context)

    def check_connectivity(self, *datacenters: str, file: File = "", dry_run: bool = False) -> ConnectivityReport:
        """Test real traffic between datacenters (default: all) in a scratch namespace, and then delete that namespace.

        ``file`` is a new file, or a directory, for a report without secrets.
        """
        from meshkit.api import connectivity_runs

        target = Path(file) if file else None
        with self._attend() as caller:
            return connectivity_runs.run(caller, self._choice, as_texts(datacenters), target, dry_run=dry_run)

    def trace(
        self,
        source: str,
        destination: str,
        *,
        path: str = "/",
        by_name: bool = False,
        headers: Mapping[str, str] | Sequence[str] = (),
    ) -> Diagnosis:
        """Send a request between two services, each as ``DATACENTER/SERVICE``, and find the first broken hop.

        ``headers`` is a mapping, or texts as for ``--header``.
        """
        from meshkit.api.traces import federated_traces, tracers
        from meshkit.api.traces.trace_options import parse_options
        from meshkit.diagnosis.trace.trace_arguments import parse_arguments

        options = parse_options(path=path, headers=headers)
        arguments = parse_arguments(source, destination)
        if not arguments.may_name_site:
            arguments.check_federated()
        with self._read(partial=True) as (caller, context):
            return tracers.trace(caller, federated_traces.resolve(context, arguments), options, by_name=by_name)

    def grants(self) -> tuple[Grant, ...]:
        """Return who may call which Service, why, and when each grant was last used."""
        from meshkit.services.access import access_reader

        with self._read() as (_, context):
            return access_reader.list_grants(context)

    def intentions(self) -> Sequence[Intention]:
        """Return the intentions as Consul stores them, in the order in which it applies them."""
        from meshkit.mesh.federation import user_intentions

        with self._read() as (_, context):
            return user_intentions.list_intentions(context)

    def allow(self, source: str, destination: str, *, dry_run: bool = False) -> bool:
        """Lift a denial, or let a service with a sidecar connect to another one. Return whether anything changed."""
        return self.set_rule(source, destination, "allow", dry_run=dry_run).changed

    def deny(self, source: str, destination: str, *, dry_run: bool = False) -> bool:
        """Block a caller from a Service in all datacenters. Return whether anything changed."""
        return self.set_rule(source, destination, "deny", dry_run=dry_run).changed

    def delete_intention(self, source: str, destination: str, *, dry_run: bool = False) -> bool:
        """Delete an intention or a denial. Return whether it existed."""
        return self.set_rule(source, destination, None, dry_run=dry_run).changed

    def set_rule(self, source: str, destination: str, action: Action | None, *, dry_run: bool = False) -> RuleChange:
        """Do what ``allow``, ``deny`` or, without an action, ``delete_intention`` does, and describe the result."""
        from meshkit.services.access import access_changes, rule_names

        rule_names.check_spelling(source, destination)
        with self._connect() as (_, context):
            return access_changes.change(context, source, destination, action, dry_run=dry_run)

    def expose(
        self,
        *services: str,
        to: str | Sequence[str] = (),
        name: str = "",
        ports: Sequence[int] = (),
        protocol: str | Mapping[int, str] | Sequence[str] = (),
        host: str = "",
        allow_namespaces: str | Sequence[str] = (),
        jwt_issuer: str = "",
        jwt_audiences: str | Sequence[str] = (),
        jwt_keys: File = "",
        allow_ranges: str | Sequence[str] | None = None,
        survive_outage: Duration | None = None,
        overflow_on: int | str | Sequence[int | str] | None = None,
        avoid_failing_pods: bool | None = None,
        proxy_settings: Mapping[str, str | float] | Sequence[str] = (),
        take_over: bool = False,
        dry_run: bool = False,
    ) -> Result:
        """Make a Service, as ``CLUSTER/NAMESPACE/SERVICE`` for each cluster, available in the namespaces ``to``."""
        from meshkit.api import exposing

        jwt = Jwt(jwt_issuer, as_texts(jwt_audiences), os.fspath(jwt_keys))
        request = ExposeRequest(
            services=as_texts(services),
            to=as_texts(to),
            name=name,
            ports=ports,
            protocols=as_pairs(protocol),
            host=host,
            allowed=as_texts(allow_namespaces),
            jwt=None if jwt == Jwt("") else jwt,
            allowed_ranges=None if allow_ranges is None else as_texts(allow_ranges),
            outage=survive_outage,
            overflow=[overflow_on] if isinstance(overflow_on, int | str) else overflow_on,
            avoid_failing_pods=avoid_failing_pods,
            proxy_settings=as_pairs(proxy_settings),
            take_over=take_over,
        )
        with self._connect_for_exposures() as (caller, context):
            return exposing.expose(caller, context, request, dry_run=dry_run)

    def exposures(self) -> tuple[ExposedService, ...]:
        """Return the exposed Services with their current states."""
        from meshkit.api import exposure_listing

        with self._read() as (_, context):
            return exposure_listing.list_services(context)

    def verify_exposure(self, name: str = "") -> Result:
        """Send a request from each calling namespace of an exposure (default: all), and test its isolation again."""
        from meshkit.api import exposing

        with self._connect_for_exposures() as (_, context):
            return exposing.verify(context, name)

    def proxies(self, *namespaces: str) -> tuple[NamespaceProxies, ...]:
        """Return the settings of the proxies in each ``CLUSTER/NAMESPACE`` (default: all with proxies or settings)."""
        from meshkit.api import exposing

        with self._read(partial=True) as (_, context):
            return exposing.list_proxy_settings(context, as_texts(namespaces))

    def set_proxies(
        self, *namespaces: str, settings: Mapping[str, str | float] | Sequence[str], dry_run: bool = False
    ) -> Result:
        """Change settings of the proxies in each ``CLUSTER/NAMESPACE``. The value ``default`` resets a setting."""
        from meshkit.api import exposing

        with self._connect_for_exposures() as (_, context):
            return exposing.set_proxies(context, as_texts(namespaces), as_pairs(settings), dry_run=dry_run)

    def delete_exposure(
        self,
        name: str,
        *,
        sources: str | Sequence[str] = (),
        to: str | Sequence[str] = (),
        allow_namespaces: str | Sequence[str] = (),
        allow_ranges: str | Sequence[str] = (),
        force: bool = False,
        dry_run: bool = False,
    ) -> Result:
        """Delete an exposure, or only remove some serving datacenters, callers, allowed namespaces and ranges."""
        from meshkit.api import exposing

        with self._connect_for_exposures() as (caller, context):
            return exposing.delete(
                caller,
                context,
                name,
                sources=as_texts(sources),
                to=as_texts(to),
                allowed=as_texts(allow_namespaces),
                allowed_ranges=as_texts(allow_ranges),
                force=force,
                dry_run=dry_run,
            )

    def add_site(
        self, name: str, *, via: str = "", file: File = "", replace: bool = False, dry_run: bool = False
    ) -> Result:
        """Add a site that connects to the datacenter ``via``, and write its file (default: ``NAME.site``).

        ``replace`` gives an existing site a new file, and ends the access of the earlier one.
        """
        from meshkit.api import sites

        path = Path(file or f"{name}.site")
        with self._connect_for_exposures() as (caller, context):
            return sites.add(caller, context, name, via=via, path=path, replaces=replace, dry_run=dry_run)

    def sites(self) -> tuple[SiteState, ...]:
        """Return the sites with their current states."""
        from meshkit.services.sites import junction_status

        with self._read() as (_, context):
            return junction_status.read_states(context)

    def remove_site(self, name: str, *, dry_run: bool = False) -> Result:
        """Remove a site from the federation and from its exposures, and end its connections."""
        from meshkit.api import sites

        with self._connect_for_exposures() as (caller, context):
            return sites.remove(caller, context, name, dry_run=dry_run)

    def drain(self, datacenter: str, service: str = "", *, force: bool = False, dry_run: bool = False) -> Result:
        """Send new requests for an exposure (default: all) to other datacenters, and wait for the open ones."""
        return self._steer(service, datacenter, lambda change: change.drain(force=force), dry_run=dry_run)

    def undrain(self, datacenter: str, service: str = "", *, dry_run: bool = False) -> Result:
        """Let a drained datacenter get requests again."""
        return self._steer(service, datacenter, lambda change: change.undrain(), dry_run=dry_run)

    def shift(
        self,
        service: str,
        weights: Mapping[str, int],
        *,
        steps: Sequence[int] = (),
        gate: Mapping[str, object] | None = None,
        at_once: bool = False,
        force: bool = False,
        dry_run: bool = False,
    ) -> Result:
        """Split an exposure's requests by datacenter. With ``{}``, they go to the nearest healthy datacenter.

        ``steps`` are percentages of the way, each with a ``gate`` that has the keys of app.yaml. ``at_once`` ends the
        connections to all other datacenters before the one with a weight gets any.
        """
        from meshkit.api import shifts

        request = shifts.ShiftRequest(service, weights, steps, gate or {}, at_once=at_once, force=force)
        with self._connect_for_exposures() as (caller, context):
            return shifts.shift(caller, context, request, dry_run=dry_run)

    def traffic(
        self,
        service: str = "",
        *,
        duration: Duration = "5s",
        prices: Mapping[str, float] | Sequence[str] = (),
        price_file: File = "",
    ) -> TrafficReport:
        """Measure the traffic of an exposure (default: all). ``prices`` are US dollars per GiB by sending cluster."""
        from meshkit.api import traffic_queries
        from meshkit.services.expose.prices import load

        window_s = parse_duration_option("--for", duration, traffic_queries.MIN_WINDOW_S, traffic_queries.MAX_WINDOW_S)
        with self._read(partial=True) as (caller, context):
            known = load(context.federation, os.fspath(price_file), as_pairs(prices))
            return traffic_queries.measure(caller, context, service, window_s, known)

    def requests(self, service: str = "", *, since: Duration = "5m") -> RequestReport:
        """Return the recent failed, abandoned and slow requests of an exposure (default: all), and what they share."""
        from meshkit.api import traffic_queries

        since_s = traffic_queries.parse_since(since)
        with self._read(partial=True) as (_, context):
            return traffic_queries.read_requests(context, service, since_s)

    def follow_requests(
        self, service: str = "", *, on_report: Callable[[RequestReport], object], since: Duration = "5m"
    ) -> None:
        """Call ``on_report`` every few seconds with the new requests, until it raises an exception."""
        from meshkit.api import traffic_queries

        since_s = traffic_queries.parse_since(since)
        with self._read(partial=True) as (_, context):
            traffic_queries.follow_requests(context, service, since_s, on_report)

    def probe(
        self,
        source: str | Sequence[str] = (),
        destination: str | Sequence[str] = (),
        *,
        mechanism: str = "",
        target: Mapping[str, object] | Sequence[str] = (),
        layers: str | Sequence[str] = (),
        identity: str = "",
        expect: str | Sequence[str] = (),
        **timing: Unpack[Timing],
    ) -> ProbeReport:
        """Probe the layers between datacenters (default: all), a service or an address, like ``meshkit probe run``."""
        from meshkit.api import probe_runs
        from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_pace

        wanted = ProbeRequest(
            sources=as_texts(source),
            destinations=as_texts(destination),
            mechanism=mechanism,
            target=as_pairs(target),
            layers=as_texts(layers),
            identity=identity,
        )
        run = RunRequest(wanted, parse_pace(mechanism, **timing), as_texts(expect))
        with self._attend() as caller:
            return probe_runs.probe(caller, self._choice, run)

    def probe_matrix(
        self,
        source: str | Sequence[str] = (),
        destination: str | Sequence[str] = (),
        *,
        expect: str | Sequence[str] = (),
        **timing: Unpack[Timing],
    ) -> ProbeReport:
        """Probe all layers between datacenters (default: all), and check that the mesh enforces the intentions."""
        from meshkit.api import probe_runs
        from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_pace

        wanted = ProbeRequest(as_texts(source), as_texts(destination))
        run = RunRequest(wanted, parse_pace(**timing), as_texts(expect))
        with self._attend() as caller:
            return probe_runs.probe_matrix(caller, self._choice, run)

    def probe_bandwidth(
        self,
        source: str,
        destination: str,
        *,
        expect: str | Sequence[str] = (),
        prices: Mapping[str, float] | Sequence[str] = (),
        price_file: File = "",
        dry_run: bool = False,
        **load: Unpack[Load],
    ) -> BandwidthReport:
        """Measure the throughput through the mesh, like ``meshkit probe bandwidth``. Clouds charge for the bytes."""
        from meshkit.api import bandwidth
        from meshkit.probes.bandwidth.bandwidth_settings import parse_settings

        settings = parse_settings(source, destination, expect=as_texts(expect), **load)
        run = bandwidth.BandwidthRun(settings, as_pairs(prices), os.fspath(price_file), dry_run=dry_run)
        with self._attend() as caller:
            return bandwidth.measure_mesh(caller, self._choice, run)

    def probe_nodes(
        self,
        source: str | Sequence[str] = (),
        destination: str | Sequence[str] = (),
        *,
        by: Literal["node", "zone"] = "node",
        mechanism: str = "",
        target: Mapping[str, object] | Sequence[str] = (),
        expect: str | Sequence[str] = (),
        **timing: Unpack[Timing],
    ) -> NodeReport:
        """Probe from every node, and name the culprits, like ``meshkit probe run --by node``."""
        from meshkit.api import probe_runs
        from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_pace

        wanted = ProbeRequest(
            sources=as_texts(source), destinations=as_texts(destination), mechanism=mechanism, target=as_pairs(target)
        )
        run = RunRequest(wanted, parse_pace(from_nodes=True, **timing), as_texts(expect))
        with self._attend() as caller:
            return probe_runs.probe_nodes(caller, self._choice, run, by)

    def node_results(self, *, by: Literal["node", "zone"] = "node", expect: str | Sequence[str] = ()) -> NodeReport:
        """Return the latest results of scheduled probes from every node."""
        from meshkit.api import node_probes

        with self._attend() as caller:
            return node_probes.read_latest(caller, self._choice, by, as_texts(expect))

    def schedule_probes(
        self, file: File = "", *, by: Literal["", "node", "zone"] = "", dry_run: bool = False
    ) -> Result:
        """Replace the schedule with a probes.yaml (default: all layers every 20 s). ``by`` adds every node."""
        from meshkit.api import probe_schedules

        with self._attend() as caller:
            return probe_schedules.schedule(caller, self._choice, os.fspath(file), by=by, dry_run=dry_run)

    def delete_probe_schedule(self, *, dry_run: bool = False) -> bool:
        """Delete the schedule, but keep its results. Return whether it existed."""
        from meshkit.api import probe_schedules

        with self._connect() as (caller, context):
            return probe_schedules.delete_schedule(caller, context, dry_run=dry_run)

    def send_test_notification(self) -> tuple[str, ...]:
        """Send a test message to the schedule's webhook, and return the datacenters that have sent one."""
        from meshkit.probes.control import webhooks

        with self._connect() as (_, context):
            return webhooks.send_test(context)

    def probe_results(
        self, *, since: Duration = "24h", expect: str | Sequence[str] = (), slo: float | None = None
    ) -> ProbeReport:
        """Return the results of scheduled probes, with their outages."""
        from meshkit.api import probe_verdicts
        from meshkit.probes.control import scheduled_results
        from meshkit.probes.evaluation.slo import parse_objective

        since_s = parse_duration_option("--since", since, probe_verdicts.MIN_AGE_S, probe_verdicts.MAX_AGE_S)
        conditions = probe_verdicts.parse_conditions(as_texts(expect))
        percent = parse_objective(slo)
        with denials.explain(), self._connect() as (_, context):  # the markers have all that this needs
            report = scheduled_results.collect_results(context, context.federation.name, since_s)
        return probe_verdicts.evaluate_objective(probe_verdicts.evaluate(report, conditions), percent)

    def rotate(self, *secrets: str, if_due: bool = False, ca_key_lost: bool = False, dry_run: bool = False) -> Result:
        """Replace ``certificates``, ``gossip-key``, ``tokens``, ``ca`` or ``mesh-ca``, and verify the federation."""
        from meshkit.api import rotations

        names = tuple(dict.fromkeys(as_texts(secrets)))
        rotations.check_names(names, if_due=if_due)
        with self._connect() as (caller, context):
            return rotations.rotate(caller, context, names, if_due=if_due, ca_key_lost=ca_key_lost, dry_run=dry_run)

    def backup(self, file: File, *, passphrase: Passphrase = None) -> Result:
        """Create an encrypted backup. If a datacenter can't be read, save the others and raise MeshkitError."""
        from meshkit.api import backups

        with self._connect() as (caller, context):
            key = as_bytes(passphrase) or caller.passphrase or caller.ask_passphrase()
            return backups.save(context, Path(file), key)

    def upgrade(
        self,
        *,
        consul_version: str = "",
        chart_version: str = "",
        chart: File = "",
        canary: str = "",
        parallel: int = 1,
        force: bool = False,
        dry_run: bool = False,
    ) -> Result:
        """Check the federation, save a backup, and upgrade Consul in one group of datacenters after the other."""
        from meshkit.api import consul_upgrades

        with self._connect() as (caller, opened):
            context = opened.with_order(canary, parallel)
            target = consul_upgrades.find_target(context, consul_version, chart_version, os.fspath(chart))
            return consul_upgrades.upgrade(caller, context, target, force=force, dry_run=dry_run)

    def promote(
        self,
        datacenter: str,
        *,
        unreachable: bool = False,
        skip: str | Sequence[str] = (),
        backup: File = "",
        dry_run: bool = False,
    ) -> Result:
        """Make a datacenter the primary. With ``unreachable``, the lost primary and those in ``skip`` also leave.

        ``backup`` supplies the federation's secrets if this machine lacks them.
        """
        from meshkit.api import promotions

        request = promotions.Request(datacenter, unreachable, as_texts(skip), os.fspath(backup))
        with self._attend() as caller:
            return promotions.promote(caller, self._choice, request, dry_run=dry_run)

    def leave(
        self,
        *datacenters: str,
        skip: str | Sequence[str] = (),
        skip_unreachable: bool = False,
        keep_secrets: bool = False,
        dry_run: bool = False,
    ) -> Result:
        """Remove datacenters from the federation, and Consul with its data from their clusters, except ``skip``.

        Raise IncompleteError if a secret of theirs stays valid, unless ``keep_secrets`` is set.
        """
        from meshkit.api import removals, rotations

        with self._connect() as (caller, context):
            if former := removals.find_former_primary(context.federation, as_texts(datacenters)):
                skipped = as_texts(skip)
                return removals.remove_former_primary(
                    caller, context, former, skip=skipped, skip_unreachable=skip_unreachable, dry_run=dry_run
                )
            result = removals.leave(
                context,
                as_texts(datacenters),
                caller.confirm,
                skip=as_texts(skip),
                skip_unreachable=skip_unreachable,
                keep_secrets=keep_secrets,
                dry_run=dry_run,
            )
            if not dry_run and not keep_secrets:
                rotations.require_revoked(context, result)
            return result

    def destroy(
        self, *, skip: str | Sequence[str] = (), skip_unreachable: bool = False, dry_run: bool = False
    ) -> Result:
        """Remove Consul with its data from all clusters except ``skip``, and the CA from this machine."""
        from meshkit.api import removals

        # Without a state directory, a skipped cluster has no context, so that only a part of the federation is found.
        with self._connect(partial=bool(self._choice.contexts and skip)) as (caller, context):
            return removals.destroy(
                context, as_texts(skip), caller.confirm, skip_unreachable=skip_unreachable, dry_run=dry_run
            )

    def _steer(
        self,
        service: str,
        datacenter: str | None,
        get_steps: Callable[[Steering], Sequence[Step[Context]]],
        *,
        dry_run: bool,
    ) -> Result:
        from meshkit.api import traffic_steering

        with self._connect_for_exposures() as (_, context):
            return traffic_steering.steer(context, service, datacenter, get_steps, dry_run=dry_run)

    @contextmanager
    def _read(self, *, partial: bool = False) -> Iterator[tuple[Caller, Context]]:
        with self._attend() as caller, self._choice.read(caller, partial=partial) as context:
            yield caller, context

    @contextmanager
    def _connect(self, *, partial: bool = False) -> Iterator[tuple[Caller, Context]]:
        with self._attend() as caller, caller.connect(*self._choice.find(caller, partial=partial)) as context:
            yield caller, context

    @contextmanager
    def _connect_for_exposures(self, *, partial: bool = False) -> Iterator[tuple[Caller, Context]]:
        from meshkit.services.expose.exposer_permissions import explain_denial

        with (
            self._attend() as caller,
            explain_denial(),
            caller.connect(*self._choice.find(caller, partial=partial)) as context,
        ):
            context.state.require_complete()
            yield caller, context
