"""Test reading and showing the releases of ``meshkit deploy``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from fakes.backends import replace_backends
from meshkit.api.plain_clusters import Connected
from meshkit.base.errors import ForbiddenError
from meshkit.base.events import ignore
from meshkit.base.kubernetes import create_namespace
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.cluster import PlainCluster
from meshkit.deploy import release_records
from meshkit.lab.lab_processes import wait_until
from meshkit.ui import live_pages
from meshkit.ui.live_overview import as_json, create_overview
from meshkit.ui.views.release_view import releases
from ui.release_worlds import create_record, set_rollout
from ui.worlds import Clock, create_world


def test_team_sees_its_releases_without_a_federation_or_agents(monkeypatch: pytest.MonkeyPatch) -> None:
    kube = replace_backends(monkeypatch).clusters["aks"]
    kube.create(create_namespace("shop"))
    release_records.write(kube, create_record("2.0.0", "done"))
    list_any = kube.list

    def list_own(kind: str, namespace: str = "", **options: Any) -> Sequence[Manifest]:
        if namespace != "shop":
            raise ForbiddenError("permission denied")
        return list_any(kind, namespace, **options)

    monkeypatch.setattr(kube, "list", list_own)
    clusters = (PlainCluster("aks", "aks", "shop", tags={"region": ""}),)
    pages, watcher = live_pages.create_plain_pages(
        Connected(clients.connect(clusters, ignore, 60), clusters, {}), "--tag env"
    )
    watcher.start()
    try:
        wait_until(lambda: bool(pages.get_overview().releases) and pages.get_overview().is_complete, 120, "a release")
    finally:
        watcher.stop()
    found = as_json(pages.get_overview())
    assert (found["problems"], [each["version"] for each in found["releases"]]) == ([], ["2.0.0"])
    assert "meshkit probe schedule --tag env" in pages.get("/view/", {}).body


def test_interrupted_rollout_is_a_warning() -> None:
    world = create_world(3)
    set_rollout(world, 1)
    assert create_overview(world).problems == ()
    set_rollout(world, 1, is_active=False)
    (problem,) = create_overview(world).problems
    assert (problem.severity, problem.subject) == ("warning", "shop/backend")
    assert problem.text.startswith("interrupted in eks")


def test_outdated_rollout_is_not_shown_as_running() -> None:
    clock = Clock()
    world = create_world(2, clock=clock)
    set_rollout(world, 0)
    clock.now += 3600
    (release,) = create_overview(world).releases
    assert [(each.version, each.state) for each in release.statuses] == [("2.0.0", "unknown"), ("1.0.0", "unknown")]


def test_many_clusters_share_rows() -> None:
    world = create_world(9)
    set_rollout(world, 5)
    page = releases(create_overview(world))
    assert all(text in page for text in ("<summary>5 clusters", "<summary>3 clusters", "5 of 9 clusters done"))
