"""Test the table of access on the page, and its changes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshkit.base.model.grants import Grant
from meshkit.mesh.consul.config_entries import Intention
from meshkit.report import access_output
from meshkit.ui.background_jobs import AppliedRule, Job
from meshkit.ui.cluster_readers import AccessTable
from meshkit.ui.views.access_views import MAX_ROWS, choose_change, create_control, list_access
from ui.worlds import CALLER, GRANTS

EXPORT = replace(CALLER, proxies="aks/meshkit-system")
DENIED = replace(CALLER, action="deny")
SIDECAR = Grant("web", "api", "allow", "sidecar", "intention for sidecars")
DENIAL = Intention("aks/shop", "shop/cart", "deny")


@pytest.mark.parametrize(
    ("grant", "change"),
    [
        (CALLER, "deny aks/shop shop/cart"),
        (EXPORT, "deny aks/shop shop/cart"),
        (replace(EXPORT, source="aks/billing", kind="namespace"), "deny aks/billing shop/cart"),
        (replace(EXPORT, source="aks/meshkit-system"), None),
        (replace(EXPORT, source="aks/10.0.0.0/8", kind="range"), None),
        (replace(CALLER, source="aks/billing", kind="namespace"), None),
        (replace(CALLER, source="aks/*", kind="cluster"), None),
        (replace(DENIED, undo="meshkit allow '*' shop/cart"), "allow * shop/cart"),
        (replace(DENIED, undo="meshkit federate"), None),
        (replace(DENIED, kind="denial", proxies=""), "allow aks/shop shop/cart"),
        (SIDECAR, "deny web api"),
        (replace(SIDECAR, action="deny"), "allow web api"),
        (replace(SIDECAR, action="permissions"), None),
        (Grant("*", "*", "deny", "sidecar", "default"), None),
    ],
)
def test_row_offers_only_a_change_with_an_effect(grant: Grant, change: str | None) -> None:
    found = choose_change(grant)
    assert (found and f"{found.action} {found.source} {found.destination}") == change


def test_table_has_the_texts_of_the_command() -> None:
    view = list_access(AccessTable(GRANTS, ["gke: can't read the imports"]))
    assert all(cell in view for grant in GRANTS for cell in access_output.as_row(grant))
    assert "<code>meshkit expose delete shop/cart --allow-namespace billing</code>" in view
    assert "source=aks/billing" not in view
    assert "read the imports" in view


def test_filter_finds_rows_beyond_the_limit() -> None:
    found = AccessTable([replace(CALLER, destination=f"shop/cart-{number:03}") for number in range(1000)])
    assert list_access(found).count("<tr>") == MAX_ROWS + 1
    assert "list all 1,000" in list_access(found)
    assert "shop/cart-999" in list_access(found, "AKS 999")
    assert "1 of 1,000 rows" in list_access(found, "AKS 999")


def test_change_shows_its_progress_and_then_its_notes() -> None:
    running = create_control(DENIAL, Job(began=100.0), 107.0, allow_changes=True)
    assert "waiting until all datacenters apply the change, 7 s" in running
    assert 'aria-disabled="true"' in running
    job = Job(100.0, 107.0, AppliedRule(DENIAL, "applied", ["this also blocks aks/billing"]))
    assert "this also blocks aks/billing" in create_control(DENIAL, job, 107.0, allow_changes=True)
