"""Test how the page shows scheduled probes of addresses, in a cluster without a federation."""

from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import DatacenterState
from meshkit.diagnosis.health.paths import AgentResults, Measurement
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.outages.records import Records
from meshkit.probes.outages.windows import estimate
from meshkit.probes.series import Series
from meshkit.ui.events import list_events
from meshkit.ui.history import History
from meshkit.ui.overview import create_overview
from meshkit.ui.views.overview import overview
from meshkit.ui.world import Part, World
from ui.worlds import NOW, Clock

WEB = Series("prod", "web.shop.svc", "web.shop.svc", "web")


def create_overview_with(failing):
    """Return the overview of a probe that had an outage 14 minutes ago."""
    world = World(Federation("", (Datacenter("prod", "prod"),)), Clock(), selection="--context prod --no-mesh")
    last = Measurement(NOW, 60, failing, failing, since=NOW - 60, reason="refused", median_s=0.002)
    outcomes = {15: "ok", 14: "refused", 13: "ok", 1: "refused" if failing else "ok"}
    windows = [Summary(WEB, NOW - 60 * minutes, 60.0, {reason: 12}) for minutes, reason in outcomes.items()]
    world.update(
        "prod",
        state=Part(DatacenterState("prod", "prod", primary=False), NOW),
        results=Part(AgentResults({}, others={WEB: last}), NOW),
        outages=Part(Records(estimate(windows, {}, {}, NOW)), NOW),
        targets=Part({WEB: History.create(windows)}, NOW),
    )
    return create_overview(world)


def test_failing_probe_is_a_problem_with_a_row_and_both_outages():
    seen = create_overview_with(failing=12)
    (problem,) = seen.problems
    assert (problem.subject, problem.since) == ("prod → web.shop.svc", NOW - 60)
    assert problem.fix.endswith("meshkit probe results --context prod --no-mesh")
    page = overview(seen)
    assert "1 problem" in page
    assert "<svg" in page.partition("Scheduled probes")[2].partition("</table>")[0]
    assert [(each.begin, each.end) for each in list_events(seen, ())] == [(NOW - 60, 0.0), (NOW - 840, NOW - 780)]


def test_page_never_advises_to_replace_a_schedule():
    page = overview(create_overview_with(failing=0))
    assert "Examined 1 cluster and 1 scheduled probe." in page
    assert "meshkit probe schedule" not in page
