"""Create the views of all clusters and of a single cluster.

The table of all clusters begins with those that need attention. The view of one cluster has its paths, nodes, servers
and certificates. It also lists the scheduled probes that the user has named, such as those of URLs, with their
last day.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from meshkit.base.model.federation_state import CertificateState, DatacenterState, ListedProblem, ServerState, SiteState
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.diagnosis.health.path_results import Measurement, Path
from meshkit.mesh.consul.consul_names import SERVER_CERT
from meshkit.probes.nodes import node_faults
from meshkit.probes.nodes.node_faults import Fault
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.outages.outage_records import Episode, get_share
from meshkit.probes.reasons import REASONS, UNCHECKED
from meshkit.probes.sample import Series
from meshkit.report import site_output
from meshkit.report.formatting import NOTHING, count, format_duration, format_period, format_share
from meshkit.report.html.latency_charts import format_date
from meshkit.report.html.markup import SHOWN, Content, Markup, bar, scroll, section, sign, table, tag
from meshkit.report.html.node_page import create_cluster
from meshkit.ui.live_overview import WORST_FIRST, Overview
from meshkit.ui.views.path_views import SIGNS
from meshkit.ui.views.view_parts import action, clock, fix, heading, problem_list, view
from meshkit.ui.world import Cluster

SECTION = "/clusters"
COLUMNS = ("cluster", "platform", "Kubernetes", "Consul", "servers", "gateways", "certificate", "drift", "read")
PLAIN_COLUMNS = ("cluster", "platform", "Kubernetes", "read")

TARGET_COLUMNS = ("probe", "from", "target", "state", "median", "last day")
SITE_SIGNS = {"online": "✔", "unknown": "?"}
WORST_TARGETS_FIRST = "✘?!✔"


def clusters_view(seen: Overview) -> Markup:
    """Return the view of all clusters."""
    text = "Clusters that can't be read or aren't ready come first, then those whose certificates expire next."
    if seen.is_plain:
        text = "Clusters that can't be read come first."
    clusters = cluster_table(seen, list(seen.clusters))
    return view("Clusters", SECTION, heading("Clusters", text), clusters, _list_sites(seen.state.sites))


def _list_sites(sites: Sequence[SiteState]) -> Markup | None:
    """Return the section with sites. One that is offline is no problem by itself."""
    if not sites:
        return None
    rows = [([sign(SITE_SIGNS.get(each.state, "!")), " ", each.name], *site_output.as_row(each)[1:]) for each in sites]
    return section("Sites", table(site_output.COLUMNS, rows))


def cluster_table(seen: Overview, names: Sequence[str], most: int | None = None) -> Markup:
    """Return a table of clusters. Unreadable clusters and clusters that aren't ready come first."""
    states = {state.name: state for state in seen.state.datacenters}
    chosen = [(seen.clusters[name], states.get(name)) for name in names]
    chosen.sort(key=lambda each: _get_urgency(seen, *each))
    versions = ([_get_minor(getattr(dc, name)) for dc in states.values()] for name in ("version", "consul_version"))
    usual = {name for found in versions for name, _ in Counter(filter(None, found)).most_common(1)}
    rows = [tag("tr", _cells(seen, each, state, usual), data_key=each.name) for each, state in chosen[:most]]
    head = tag("thead", tag("tr", [tag("th", name, scope="col") for name in _get_columns(seen)]))
    return scroll(tag("table", head, tag("tbody", rows), class_="list clusters"), "clusters")


def cluster_view(seen: Overview, name: str) -> Markup:
    """Return the view of one cluster."""
    part = seen.clusters[name].state
    dc = part.value
    return view(
        name,
        SECTION,
        heading(name),
        cluster_table(seen, [name]),
        section("Problems", problem_list(_select_problems(seen, name), seen.now)),
        section("Paths", _paths(seen, name)),
        _list_sites([each for each in seen.state.sites if each.hub == name]),
        list_targets(seen, [name]),
        section("Zones and nodes", _nodes(seen, name)),
        section("Certificates", _certificates(dc.certificates, seen.now)) if dc else None,
        section("Servers", _servers(dc.servers, is_current=part.is_current(seen.now))) if dc else None,
    )


def _select_problems(seen: Overview, name: str) -> list[ListedProblem]:
    """Return a cluster's problems. Each consequence follows its cause, which can be in another cluster."""
    found = []
    cause = None
    for each in seen.problems:
        if not each.caused_by:
            cause = each
        if each.datacenter == name:
            found += [cause or each, each]
    return list(dict.fromkeys(found))


def _nodes(seen: Overview, name: str) -> Content:
    """Return the faults, zones and nodes of a cluster, and why they have no current results."""
    part = seen.clusters[name].nodes
    report = _get_node_report(seen.clusters, name)
    notice = None
    if part.error:
        age = f" This is the state as of {clock(part.at)}." if report else ""
        notice = tag("div", tag("p", f"Can't read the nodes: {part.error}.{age}"), fix(part.hint), class_="card notice")
    elif report and part.is_outdated(seen.now):
        notice = tag("p", f"Reading the nodes. This is the state as of {clock(part.at)}.", class_="card notice")
    elif report and not report.rows:
        command = fix(f"meshkit probe schedule --by node {seen.selection}".rstrip())
        text = "There are no results from the nodes. To probe from every node, run:"
        notice = tag("div", tag("p", text), command, class_="card notice")
    return create_cluster(report, name, notice) if report else notice


def _get_node_report(clusters: Mapping[str, Cluster], name: str) -> NodeReport | None:
    """Return a cluster's report, in which faults name their possible causes in other clusters."""
    own = clusters[name].nodes.value
    return replace(own, faults=tuple(node_faults.add_causes(_list_faults(clusters)))) if own else None


def _list_faults(clusters: Mapping[str, Cluster]) -> list[Fault]:
    parts = (cluster.nodes for cluster in clusters.values())
    return [fault for part in parts if part.value and not part.error for fault in part.value.faults]


def _get_columns(seen: Overview) -> Sequence[str]:
    return PLAIN_COLUMNS if seen.is_plain else COLUMNS


def _get_minor(version: str) -> str:
    return ".".join(version.removeprefix("v").split(".")[:2])


def _paths(seen: Overview, name: str) -> Markup:
    """Return the paths to and from all other clusters. Paths with problems come first."""
    rows = []
    for other in seen.clusters:
        there = seen.paths.get((name, other))
        back = seen.paths.get((other, name))
        if there or back:
            worst = min(WORST_FIRST.index(path.state) for path in (there, back) if path)
            rows.append((worst, other, (_link(other), _path(there), _path(back))))
    columns = ("cluster", f"from {name}", f"to {name}")
    return table(columns, [row for *_, row in sorted(rows, key=lambda row: row[:2])])


def _path(path: Path | None) -> Content:
    if path is None:
        return NOTHING
    text = path.state if path.state in ("down", "unknown") else format_duration(path.median_s)
    return [sign(SIGNS[path.state]), " ", tag("a", text, href=f"/path/{path.source}/{path.destination}")]


def _certificates(found: Sequence[CertificateState], now: float) -> Markup:
    rows = []
    for each in sorted(found, key=lambda each: each.not_after):
        begin = each.not_before.timestamp()
        end = each.not_after.timestamp()
        left = [format_period(max(end - now, 0)), bar(min(max((end - now) / (end - begin), 0.0), 1.0))]
        rows.append((each.name, format_date(begin), format_date(end), left))
    return table(("certificate", "valid from", "until", "time left"), rows)


def _servers(found: Sequence[ServerState], *, is_current: bool) -> Markup:
    rows = []
    for each in found:
        mark = "✔" if each.healthy else "✘"
        rows.append(([sign(mark if is_current else "?"), " ", each.name], each.address))
    return table(("server", "address"), rows)


def _link(name: str) -> Markup:
    return tag("a", name, href=f"/cluster/{name}")


def _get_urgency(seen: Overview, cluster: Cluster, state: DatacenterState | None) -> tuple[int, float]:
    return "?✘✔".index(_get_sign(seen, cluster, state)), _get_certificate(cluster.state.value)[1]


def _get_sign(seen: Overview, cluster: Cluster, state: DatacenterState | None) -> str:
    if not cluster.state.is_current(seen.now):
        return "?"
    return "✔" if seen.is_plain or (state and _is_ready(state)) else "✘"


def _get_certificate(state: DatacenterState | None) -> tuple[float, float]:
    """Return the validity of the server certificate in Unix seconds."""
    found = next((c for c in state.certificates if c.name == SERVER_CERT), None) if state else None
    return (found.not_before.timestamp(), found.not_after.timestamp()) if found else (0.0, 1e12)


def _cells(seen: Overview, cluster: Cluster, state: DatacenterState | None, usual: Collection[str]) -> Iterator[Markup]:
    """Yield the cells of a cluster's row. ``usual`` are the minor versions that most clusters have."""
    part = cluster.state
    dc = cluster.state.value
    now = seen.now
    columns = _get_columns(seen)
    platform = get_platform(cluster.datacenter.platform)
    where = " ".join(filter(None, (platform.title if platform else "", cluster.region)))
    yield tag("th", sign(_get_sign(seen, cluster, state)), _link(cluster.name), scope="row")
    values: list[Content] = [where or NOTHING]
    if dc is None:
        values += [part.error or "not read yet"]
        yield tag("td", values[0], data_label=COLUMNS[1])
        yield tag("td", values[1], colspan=len(columns) - 2, class_="soft")
        return
    begin, end = _get_certificate(dc)
    share = min(max((end - now) / (end - begin), 0.0), 1.0) if begin else 0.0
    values += [
        *(
            tag("span", version.removeprefix("v"), class_="" if _get_minor(version) in usual else "warn")
            for version in (dc.version, dc.consul_version)
        ),
        f"{sum(server.healthy for server in dc.servers)} of {len(dc.servers)}",
        f"{dc.gateway.ready} of {dc.gateway.desired}",
        [format_period(max(end - now, 0)), bar(share)] if begin else NOTHING,
        _drift(cluster),
        "now" if part.is_current(now) else f"as of {clock(part.at)}",
    ]
    for name, value in zip(COLUMNS[1:], values, strict=True):
        if name in columns:
            yield tag("td", value, data_label=name, class_="" if part.is_current(now) else "soft")


def _is_ready(dc: DatacenterState) -> bool:
    servers = bool(dc.servers) and all(server.healthy for server in dc.servers)
    return servers and dc.consul is not None and 0 < dc.gateway.desired == dc.gateway.ready


def _drift(cluster: Cluster) -> Markup:
    check = action("check", "/api/drift", is_busy=cluster.is_comparing, cluster=cluster.name)
    return tag("div", check, tag("span", _describe_drift(cluster)), class_="drift")


def _describe_drift(cluster: Cluster) -> Content:
    """Return the progress of the comparison, or its result with its time."""
    part = cluster.drift
    if cluster.is_comparing:
        return [tag("span", class_="spinner"), "comparing"]
    if part.error:
        return [part.error, tag("small", f"since {clock(part.failed_since)}")]
    if part.value is None:
        return tag("small", "not compared")
    differences = tag("a", count(len(part.value), "difference"), href=f"/cluster/{cluster.name}")
    return [differences if part.value else "none", tag("small", f"as of {clock(part.at)}")]


class _Result(NamedTuple):
    mark: str
    text: str
    series: Series
    last: Measurement


def list_targets(seen: Overview, clusters: Iterable[str]) -> Markup | None:
    """Return a section with the probes from these clusters, failing ones first, or None if there are none."""
    found = []
    for name in clusters:
        if results := seen.clusters[name].results.value:
            for series, last in results.others.items():
                mark, text = _describe_target(seen, series, last)
                found.append(_Result(mark, text, series, last))
    found.sort(key=lambda each: (WORST_TARGETS_FIRST.index(each.mark), str(each.series)))
    rows = [_create_target_row(seen, *each) for each in found[:SHOWN]]
    more = tag("p", f"{len(found) - SHOWN:,} more probes", class_="soft") if len(found) > SHOWN else None
    return section("Scheduled probes", table(TARGET_COLUMNS, rows), more) if rows else None


def _describe_target(seen: Overview, series: Series, last: Measurement) -> tuple[str, str]:
    """Return the sign and the text for the state of a series."""
    results = seen.clusters[series.source].results
    if results.is_outdated(seen.now):
        return "?", "no current results"
    if last.reason == UNCHECKED:
        return "?", REASONS[UNCHECKED]
    episode = seen.lasting.get(series)
    if episode and episode.kind == "down":
        return "✘", f"fails since {clock(episode.began)}: {REASONS.get(episode.reason, episode.reason)}"
    unmet = results.value.unmet if results.value else ()
    for each in unmet:
        if each.series == series:
            return "✘", f"misses {each.expectation}: {each.detail}"
    warning = _describe_warning(last, episode)
    return ("!", warning) if warning else ("✔", "works")


def _describe_warning(last: Measurement, episode: Episode | None) -> str:
    if episode and episode.kind == "slow":
        return f"slow since {clock(episode.began)}, usually {format_duration(episode.usual_s)}"
    if episode:
        return f"{format_share(get_share([episode]))} loss since {clock(episode.began)}"
    return f"the last probe failed: {REASONS.get(last.reason, last.reason)}" if last.failing else ""


def _create_target_row(seen: Overview, mark: str, text: str, series: Series, last: Measurement) -> tuple[Content, ...]:
    history = (seen.clusters[series.source].targets.value or {}).get(series)
    median = NOTHING if last.failing else format_duration(last.median_s)
    chart = tag("span", history.chart, class_="spark") if history else NOTHING
    return [sign(mark), " ", series.probe], series.source, series.target, text, median, chart
