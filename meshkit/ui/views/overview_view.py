"""Create the first view, with the map, the latency between all datacenters, the problems and the clusters."""

from __future__ import annotations

from statistics import median

from meshkit.base.model.federation_state import ListedProblem
from meshkit.diagnosis.health.path_results import WORKING
from meshkit.mesh.consul.consul_names import SERVER_CERT
from meshkit.report.formatting import NOTHING, count, format_duration, format_period
from meshkit.report.html.markup import SHOWN, Markup, facts, section, sign, tag
from meshkit.ui.live_overview import Overview
from meshkit.ui.views.cluster_views import cluster_table, list_targets
from meshkit.ui.views.path_views import create_matrix
from meshkit.ui.views.release_view import list_rollouts
from meshkit.ui.views.traffic_map import create_map
from meshkit.ui.views.traffic_views import list_flows
from meshkit.ui.views.view_parts import SIGNS, fix, get_link, link_view, problem_list, view

# The maximum number of problems in the summary, and of clusters in the table at the bottom.
WORST = 3
CLUSTERS = 12

SCHEDULE = "meshkit probe schedule"


def overview(seen: Overview) -> Markup:
    """Return the view of the whole federation.

    The matrix is above the problems, so that the matrix doesn't move when a problem appears.
    """
    if not seen.is_complete:
        mark = "…"
    elif seen.healthy:
        mark = "✔"
    else:
        mark = "✘"
    title = f"{mark} {seen.federation or 'clusters'}"
    return view(
        title,
        "/",
        verdict(seen),
        None if seen.is_plain else create_map(seen),
        section("Paths", create_matrix(seen, seen.groups, seen.groups) if seen.paths else _no_probes(seen)),
        section("Problems", problem_list(seen.problems[:SHOWN], seen.now, seen.clusters)),
        list_targets(seen, seen.clusters),
        list_rollouts(seen),
        section("Clusters", cluster_table(seen, list(seen.clusters), CLUSTERS), _link_all(seen)),
        list_flows(seen, seen.flows),
        kind="overview",
    )


def verdict(seen: Overview) -> Markup:
    """Return the summary at the top, with the worst problems. Its height is always the same."""
    pairs = len(seen.clusters) * (len(seen.clusters) - 1)
    causes = [each for each in seen.problems if not each.caused_by]
    lines: list[Markup | str] = [_line(seen, found) for found in causes[:WORST]]
    kind = "good"
    mark = "✔"
    headline = "No problems found"
    examined = f"Examined {seen.state.examined}."
    if not seen.is_complete:
        kind = "wait"
        mark = "…"
        headline = "Reading the clusters"
        lines = ["This usually takes a few seconds."]
    elif not seen.healthy:
        kind = "bad"
        mark = "✘"
        headline = count(len(causes), "problem")
        lines = [*lines, examined][:WORST]
    elif lines:
        kind = "warn"
        mark = "!"
        headline = count(len(causes), "warning")
        lines = [*lines, examined][:WORST]
    elif unmeasured := pairs - len(seen.measured):
        kind = "wait"
        mark = "?"
        lines = [examined, f"Not measured: {unmeasured} of {pairs} paths between the clusters."]
    else:
        lines = [examined, *(["All paths between the clusters work."] if pairs and not seen.broken else [])]
    if seen.is_complete and seen.outages and len(lines) < WORST:
        lines.append(tag("a", f"{count(len(seen.outages), 'outage')} in the last day", href="/events"))
    return tag(
        "section",
        tag("i", mark, aria_hidden="true"),
        tag("div", tag("h1", headline, role="status"), [tag("p", line) for line in lines]),
        _list_figures(seen),
        class_=f"verdict {kind}",
    )


def _list_figures(seen: Overview) -> Markup:
    known = [path.median_s for path in seen.paths.values() if path.median_s and path.state in WORKING]
    answering = sum(not dc.error for dc in seen.state.datacenters)
    working = len(seen.measured - seen.broken)
    watched = len(seen.measured | seen.paths.keys())
    values = {
        "clusters": f"{answering} of {len(seen.clusters)} answer",
        "paths": f"{working} of {watched} work" if watched else "not probed",
        "median": format_duration(median(known)) if known else NOTHING,
    }
    if not seen.is_plain:
        values["next certificate"] = _describe_next_expiry(seen)
    return facts(values)


def _describe_next_expiry(seen: Overview) -> str:
    ends = [c.not_after for dc in seen.state.datacenters for c in dc.certificates if c.name == SERVER_CERT]
    if not ends:
        return NOTHING
    left_s = min(ends).timestamp() - seen.now
    return f"ends in {format_period(left_s)}" if left_s > 0 else "expired"


def _line(seen: Overview, found: ListedProblem) -> Markup:
    text = found.text.partition(";")[0]
    link = get_link(found, seen.clusters)
    subject = tag("a", found.subject, href=link) if link else tag("b", found.subject)
    return tag("span", sign(SIGNS[found.severity]), " ", subject, f" {text}", title=text)


def _link_all(seen: Overview) -> Markup | None:
    more = len(seen.clusters) > CLUSTERS
    return link_view(f"All {len(seen.clusters)} clusters", "/clusters") if more else None


def _no_probes(seen: Overview) -> Markup | None:
    if not seen.is_complete:
        return None
    if any(each.results.value and each.results.value.count for each in seen.clusters.values()):
        text = "The schedule has no probes between the clusters. To add them, list the layers in your probes.yaml."
        return tag("p", text, class_="card notice") if len(seen.clusters) > 1 else None
    text = "There are no results of scheduled probes for the paths between the clusters. To schedule probes, run:"
    return tag("div", tag("p", text), fix(f"{SCHEDULE} {seen.selection}".rstrip()), class_="card notice")
