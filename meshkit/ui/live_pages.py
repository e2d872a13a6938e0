"""Create the response to each request of the live page.

The first part of a path selects a view, which renders the current overview. Values that only one view needs are read
in the background when that view is requested, and buttons start jobs. So a response never waits for a cluster.
``ClusterPages`` has the views for any clusters, and ``LivePages`` adds those of a federation.
"""

from __future__ import annotations

import inspect
import json
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any, ClassVar, NamedTuple, TypeVar

from meshkit.api.plain_clusters import Connected
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters import clients
from meshkit.mesh.consul.config_entries import ANY, Action, Intention
from meshkit.report.html.markup import Markup
from meshkit.services.expose.access_rules import get_label
from meshkit.ui import live_overview, saved_page
from meshkit.ui.background_jobs import Actions, AppliedRule, Jobs, PathResult
from meshkit.ui.cluster_readers import AccessTable
from meshkit.ui.event_history import list_events
from meshkit.ui.live_overview import Overview
from meshkit.ui.views import (
    access_views,
    cluster_views,
    event_view,
    overview_view,
    path_views,
    release_view,
    service_views,
    traffic_map,
    traffic_views,
)
from meshkit.ui.watchers import ClusterWatcher, Watcher
from meshkit.ui.world import FRESH_INTERVALS, World

# The minimum time between two overviews, in seconds and as a multiple of the time for creating the last overview.
MIN_AGE_S = 0.2
SHARE = 10

DETAILS_S = 30.0
"""Seconds after which values that only one view needs are read again."""
REQUESTS_S = 5.0
MAX_AGE_S = FRESH_INTERVALS * DETAILS_S
"""Seconds after which these values are no longer shown."""

# The maximum numbers of running and of waiting jobs, for actions and for reads.
ACTIONS = (2, 8)
READS = (8, 56)

T = TypeVar("T")

HTML = "text/html; charset=utf-8"
JSON = "application/json"


class ClusterPages:
    """Creates the responses that need no federation, from the data in a ``World``."""

    sections: ClassVar[Sequence[str]] = ("releases", "clusters", "events")
    """The views in the navigation, after the overview."""

    def __init__(self, world: World, watcher: ClusterWatcher) -> None:
        self._world = world
        self._watcher = watcher
        self._jobs = Jobs(world, *ACTIONS)
        self._reads = Jobs(world, *READS)
        self._lock = threading.Lock()
        self._overview: Overview | None = None
        self._due = 0.0

    def wait(self, version: int, timeout_s: float) -> int:
        """Wait until the data has a newer version, or until the timeout. Return the current version."""
        return self._world.wait(version, timeout_s)

    def get(self, path: str, query: dict[str, str]) -> Answer:
        """Return a view, a file or a JSON document. Raise KeyError for unknown paths."""
        self._world.asked_at = self._world.now()
        _, kind, name, *arguments = path.split("/")
        if kind == "api":
            return Answer(JSON, json.dumps({"overview": live_overview.as_json}[name](self.get_overview())) + "\n")
        view = _call(self._views()[name], arguments, query)
        if kind == "view":
            return Answer(HTML, view)
        title = f"{self._world.federation.name or 'clusters'}: {name or 'overview'}"
        return Answer(HTML, saved_page.render_file(title, view, self._world.now()))

    def post(self, path: str, body: dict[str, str]) -> Answer:
        """Start an action, such as a trace. Raise KeyError for unknown paths."""
        _call(self._starts()[path], [], body)
        return Answer(JSON, "{}", HTTPStatus.ACCEPTED)

    def get_overview(self) -> Overview:
        """Return the overview. Requests shortly after each other get the same overview."""
        with self._lock:
            began = self._world.now()
            if self._overview is None or began >= self._due:
                self._overview = live_overview.create_overview(self._world, self._overview)
                took_s = self._world.now() - began
                self._due = began + max(MIN_AGE_S, SHARE * took_s)
            return self._overview

    def _starts(self) -> dict[str, Callable[..., None]]:
        """Return the functions that start actions, by path."""
        return {}

    def _views(self) -> dict[str, Callable[..., Markup]]:
        """Return the functions that create views, by the first part of the path."""
        return {
            "": lambda: overview_view.overview(self.get_overview()),
            "paths": lambda row, column: path_views.group_view(self.get_overview(), row, column),
            "path": self._show_path,
            "clusters": lambda: cluster_views.clusters_view(self.get_overview()),
            "cluster": lambda name: cluster_views.cluster_view(self.get_overview(), name),
            "releases": lambda: release_view.releases(self.get_overview()),
            "events": self._show_events,
        }

    def _show_events(self) -> Markup:
        seen = self.get_overview()
        found = self._read("events", read=self._watcher.read_events)
        missing = found if isinstance(found, str) else ""
        return event_view.events(seen, list_events(seen, () if missing else found), missing)

    def _show_path(self, source: str, to: str, since: str = "") -> Markup:
        pair = self._get_pair(source, to)
        since = since or path_views.choose_period(self.get_overview(), pair)
        period_s = path_views.PERIODS[since]
        history = self._read("history", *pair, since, read=partial(self._watcher.read_path, *pair, period_s))
        jobs = {kind: self._jobs.get(kind, *pair) for kind in ("trace", "probes")}
        return path_views.path_view(self.get_overview(), pair, since, history, jobs)

    def _get_pair(self, source: str, to: str) -> tuple[str, str]:
        """Return the names of two datacenters, or raise KeyError if a datacenter is unknown."""
        clusters = self._world.clusters
        return clusters[source].name, clusters[to].name

    def _read(self, *key: str, read: Callable[[], Any], every_s: float = DETAILS_S) -> Any:
        """Return a value that is read in the background, or an explanation while there is no value yet.

        If the value is due, start to read it again. Meanwhile, return it unless it is older than ``MAX_AGE_S``.
        """
        job = self._reads.get(*key)
        if job is None or (job.ended and self._world.now() - job.ended > every_s):
            self._reads.start(key, read)
        if job is None or self._world.now() - job.last_ended > MAX_AGE_S:
            return "Reading the clusters."
        return job.error.message if job.error else job.result


class LivePages(ClusterPages):
    """Adds a federation's services, traffic and actions. ``allow_changes`` lets users allow and deny calls."""

    sections = ("services", *ClusterPages.sections)
    _watcher: Watcher

    def __init__(self, world: World, watcher: Watcher, actions: Actions, *, allow_changes: bool = False) -> None:
        super().__init__(world, watcher)
        self._actions = actions
        self._allow_changes = allow_changes
        self._changes = 0
        """The number of changes. It is part of the keys of reads, so that no view shows rules from before a change."""

    def _starts(self) -> dict[str, Callable[..., None]]:
        starts: dict[str, Callable[..., None]] = {
            "/api/drift": self._check_drift,
            "/api/traces": self._trace,
            "/api/probes": self._measure,
        }
        if self._allow_changes:
            starts |= {f"/api/{action}": partial(self._change_rule, action) for action in ("allow", "deny")}
        return starts

    def _views(self) -> dict[str, Callable[..., Markup]]:
        return {
            **super()._views(),
            "map": lambda name: traffic_map.create_cluster_view(self.get_overview(), name),
            "services": self._show_services,
            "service": self._show_service,
            "requests": self._show_requests,
            "intention": self._show_intention,
        }

    def _read_intentions(self) -> Sequence[Intention] | str:
        found: Sequence[Intention] | str = self._read(
            "intentions", str(self._changes), read=self._watcher.read_intentions
        )
        return found

    def _read_access(self) -> AccessTable | str:
        found: AccessTable | str = self._read("access", str(self._changes), read=self._watcher.read_access)
        return found

    def _show_services(self, find: str = "") -> Markup:
        return service_views.services(self.get_overview(), self._read_intentions(), self._read_access(), find)

    def _show_service(self, name: str) -> Markup:
        seen = self.get_overview()
        places = service_views.find_places(seen)[name]
        instances = self._read("instances", name, read=partial(self._watcher.read_instances, name, places))
        return service_views.service(seen, name, self._read_intentions(), instances)

    def _show_requests(self, service: str, since: str = "5m") -> Markup:
        read = partial(self._watcher.read_requests, service, traffic_views.PERIODS[since])
        found = self._read("requests", service, since, read=read, every_s=REQUESTS_S)
        return traffic_views.requests_view(service, since, found)

    def _show_intention(self, action: str, source: str, destination: str) -> Markup:
        wanted = self._get_rule(action, source, destination)
        job = self._jobs.get("intention", wanted.source, wanted.destination)
        control = access_views.create_control(wanted, job, self._world.now(), allow_changes=self._allow_changes)
        if _is_for_sidecars(wanted):
            return access_views.confirm_intention(wanted, self._read_intentions(), control)
        return access_views.confirm_denial(wanted, self._read_access(), control)

    def _get_rule(self, action: str, source: str, destination: str) -> Intention:
        """Return a rule with the users' names. Raise KeyError if it is for an unknown service with a sidecar.

        The change itself checks the names of namespaces and Services, and its error has a hint.
        """
        actions: dict[str, Action] = {"allow": "allow", "deny": "deny"}
        federation = self._world.federation
        wanted = Intention(get_label(federation, source), get_label(federation, destination), actions[action])
        is_known = not _is_for_sidecars(wanted) or self._jobs.get("intention", source, destination)
        if not is_known and not {source, destination} <= self._list_sidecars():
            raise KeyError(source, destination)
        return wanted

    def _list_sidecars(self) -> set[str]:
        """Return the names in the catalogs and in the intentions."""
        intentions = self._read_intentions()
        rules = () if isinstance(intentions, str) else intentions
        named = {name for each in rules for name in (each.source, each.destination)}
        return {ANY, *named, *service_views.find_places(self.get_overview())}

    def _check_drift(self, cluster: str) -> None:
        self._get_pair(cluster, cluster)
        self._world.update(cluster, is_comparing=True)  # also while the job waits for its turn
        try:
            self._jobs.start(("drift", cluster), partial(self._compare, cluster))
        except MeshkitError:
            self._world.update(cluster, is_comparing=False)
            raise

    def _compare(self, cluster: str) -> None:
        try:
            self._watcher.read_drift(cluster)
        finally:
            self._world.update(cluster, is_comparing=False)

    def _examine(self, action: Callable[[str, str], T], pair: tuple[str, str]) -> PathResult[T]:
        path = self.get_overview().paths.get(pair)
        return PathResult(action(*pair), was_down=bool(path and path.state == "down"))

    def _trace(self, source: str, to: str) -> None:
        pair = self._get_pair(source, to)
        self._jobs.start(("trace", *pair), partial(self._examine, self._actions.trace, pair))

    def _change_rule(self, action: str, source: str, destination: str) -> None:
        wanted = self._get_rule(action, source, destination)
        self._jobs.start(("intention", wanted.source, wanted.destination), partial(self._apply, wanted))

    def _apply(self, wanted: Intention) -> AppliedRule:
        try:
            return self._actions.apply_rule(wanted)
        finally:  # a change can also fail after it has stored the rule
            self._changes += 1

    def _measure(self, source: str, to: str) -> None:
        pair = self._get_pair(source, to)
        self._jobs.start(("probes", *pair), partial(self._examine, self._actions.measure, pair))


def _is_for_sidecars(rule: Intention) -> bool:
    """Return whether a rule names neither a namespace nor a Service, whose names have a slash."""
    return "/" not in rule.source + rule.destination


def _call(function: Callable[..., Any], arguments: Sequence[str], options: Mapping[str, str]) -> Any:
    """Call a function with values from a request. Raise KeyError if the values don't match its parameters."""
    try:
        inspect.signature(function).bind(*arguments, **options)
    except TypeError as error:
        raise KeyError(str(error)) from error
    return function(*arguments, **options)


class Answer(NamedTuple):
    """An HTTP response. ``kind`` is its content type."""

    kind: str
    body: str
    status: int = HTTPStatus.OK


def create_plain_pages(found: Connected, selection: str) -> tuple[ClusterPages, ClusterWatcher]:
    """Return the pages and their watcher. Include unreachable clusters, because they can recover."""
    session = replace(found.session, clusters=found.clusters, kube=clients.open_on_use(found.clusters), observe=ignore)
    shown = tuple(Datacenter(c.name, c.context, namespace=c.namespace, platform=c.platform) for c in found.clusters)
    world = World(Federation("", shown), selection=selection)
    for cluster in found.clusters:
        world.update(cluster.name, region=cluster.tags["region"])
    watcher = ClusterWatcher(world, session)
    return ClusterPages(world, watcher), watcher
