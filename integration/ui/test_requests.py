"""Test the view of a Service's requests in Chromium."""

from ui.page import show, until
from ui.test_page import disable_cache, serving  # noqa: F401 - an autouse fixture

from fakes.recorded_requests import ODD_PATH, create_failing_pod, create_request
from meshkit.base.errors import UnreachableError
from meshkit.base.model.exposure import ExposedPort, Exposure, Source
from meshkit.services.expose.requests.recorded_requests import Record
from meshkit.services.expose.requests.request_listing import create_report
from ui.traffic_worlds import create_flow, set_ports
from ui.worlds import Clock, FakeWatcher, create_world

BACKEND = Exposure("backend", "shop", "backend", (Source("eks"),), ports=(ExposedPort("http", 8080, "http"),))
TEXT = "return document.querySelector('.requests')?.textContent ?? ''"


def test_table_of_traffic_leads_to_the_current_requests(chromium, monkeypatch):
    record = Record((*create_failing_pod(), create_request(50, path=ODD_PATH, outcome="abandoned", status=0)))
    monkeypatch.setattr(FakeWatcher, "read_requests", lambda _, __, since_s: create_report([BACKEND], record, since_s))
    clock = Clock()
    world = set_ports(create_world(2, clock=clock), create_flow("backend", requests=121, errors=41), count=0)
    with serving(world) as server:
        show(chromium, server.create_address())
        chromium.click("#traffic a")
        until(lambda: "all 42 went to pod web-7 on node n2" in chromium.run(TEXT))
        assert '<img src="x">' in chromium.run(TEXT)
        assert not chromium.run("return document.querySelector('.requests img')")

        record = Record(unavailable={"eks/shop": UnreachableError("timed out")})
        clock.now += 10
        world.touch()
        until(lambda: "can't tell whether requests failed" in chromium.run(TEXT))
        assert "eks/shop: timed out" in chromium.run(TEXT)
