"""Create the view of each release's version by cluster, and of running rollouts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from meshkit.deploy.release_outcomes import RUNNING, ReleaseStatus
from meshkit.report.formatting import NOTHING, count
from meshkit.report.html.markup import Content, Markup, bar, bullets, section, sign, table, tag
from meshkit.ui.live_overview import UNKNOWN_RELEASE, Overview, Release
from meshkit.ui.views.view_parts import command, heading, view

MAX_ROWS = 8
"""With more clusters, those with the same version and state share a row."""


def releases(seen: Overview) -> Markup:
    """Return the view of all releases."""
    text = "The releases of meshkit deploy. To also find changes by hand and unready pods, run meshkit deploy status."
    unread = [
        f"{name}: {cluster.releases.error or 'not read yet'}"
        for name, cluster in seen.clusters.items()
        if cluster.releases.error or not cluster.releases.at
    ]
    empty = tag("p", "Found no releases. To see how to deploy one, run:"), command("meshkit deploy --help")
    return view(
        "Releases",
        "/releases",
        heading("Releases", text),
        [_release(each) for each in seen.releases],
        None if seen.releases or unread else tag("div", empty, class_="card notice"),
        section("Could not be read", bullets(unread)),
    )


def list_rollouts(seen: Overview) -> Markup | None:
    """Return a section with the running rollouts, or None."""
    return section("Rollouts", [_release(each) for each in seen.releases if each.is_running])


def _release(release: Release) -> Markup:
    groups: dict[tuple[str, ...], list[ReleaseStatus]] = defaultdict(list)
    total = len(release.statuses)
    for each in release.statuses:
        groups[each.version, each.state, each.detail, each.cluster if total <= MAX_ROWS else ""].append(each)
    done = sum(each.healthy and each.state != RUNNING for each in release.statuses)
    progress = [bar(done / total), tag("small", f"{done} of {count(total, 'cluster')} done")]
    return tag(
        "div",
        tag("h3", release.title, progress if release.is_running else None),
        table(("cluster", "version", "state", "details"), [_row(group) for group in groups.values()]),
        class_="release",
        data_key=release.title,
    )


def _row(group: Sequence[ReleaseStatus]) -> Sequence[Content]:
    first = group[0]
    links = [tag("a", each.cluster, href=f"/cluster/{each.cluster}") for each in group]
    names = links[0] if len(links) == 1 else tag("details", tag("summary", count(len(links), "cluster")), links)
    mark = {UNKNOWN_RELEASE: "?", RUNNING: "▶"}.get(first.state, "✔" if first.healthy else "!")
    return names, tag("b", first.version or NOTHING), [sign(mark), first.state], first.detail
