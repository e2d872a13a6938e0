"""Test that the page's table of access denies a real caller in all clusters, and lifts that denial."""

import pytest
from expose import conftest as exposing
from expose.apps import CALLING, SERVING
from federation.mesh import wait_for
from ui.page import open_view, show, until
from ui.test_lab import read_overview, serve

from meshkit.services.expose.pod.proxy_names import BLOCKED

pytestmark = pytest.mark.lab

store = exposing.store
TEXT = "return document.querySelector('main').textContent"


def apply(chromium, action, caller):
    link = f"a[href='/intention/{action}?source={caller}&destination={SERVING}/web']"
    open_view(chromium, "/services")
    until(lambda: chromium.run(f'return !!document.querySelector("{link}")'))
    assert "meshkit-ns-" not in chromium.run(TEXT)
    chromium.click(link)
    until(lambda: chromium.run("return !!document.querySelector('button.primary')"))
    chromium.click("button.primary")
    until(lambda: chromium.run("return !!document.querySelector('.found .badge, .found .bad')"))
    assert "applied in all datacenters" in chromium.run(TEXT)


def test_one_action_blocks_caller_everywhere(federated, store, chromium):
    caller = f"{store.near}/{CALLING}"
    with serve(federated, "--allow-changes") as address:
        show(chromium, address)
        key = chromium.run("return localStorage.getItem('meshkit-key')")

        def shows_denial_as_no_problem():
            seen = read_overview(f"{address.partition('#')[0]}#{key}")
            return seen["healthy"] and {each["state"] for each in seen["flows"]} == {BLOCKED}

        apply(chromium, "deny", caller)
        assert not {store.near, store.far} & set(store.count_answers(6))
        wait_for(shows_denial_as_no_problem, "the denial in the overview")
        open_view(chromium, "/")
        assert BLOCKED in chromium.run(TEXT)
        assert not chromium.run("return document.querySelector('#map svg :is(.broken, .degraded)')")

        apply(chromium, "allow", caller)
        store.wait_for_answers(store.near)
