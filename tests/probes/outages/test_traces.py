"""Test which outages a trace mentions."""

import pytest

from meshkit.api.traces import recent_outages
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.probes.control import agent_reader
from meshkit.probes.plain.plain_settings import SCHEDULE_NAMESPACE
from probes.outages.simulation import START, Fault, Simulation, target

HEALTHY = Diagnosis("route", "healthy", (), None, None, (), (), (), 1.0)


@pytest.fixture(autouse=True)
def _schedule(monkeypatch):
    stored = {SCHEDULE_NAMESPACE: {"data": {}}}
    monkeypatch.setattr(agent_reader, "read_schedule_map", lambda _, cluster: stored.get(cluster.namespace))


@pytest.mark.parametrize(("address", "count"), [(("web.shop.svc", 80), 1), (("web.shop.svc", 81), 0), (("db", 80), 0)])
def test_only_outages_of_traced_address_count(monkeypatch, address, count):
    records = Simulation([target("web")], Fault(20)).run(60).records
    page = {"records": records.as_json(), "recorded_since": START, "unreadable": {}}
    page |= {"webhook": {}, "storage_error": "", "unread_namespaces": {}, "unread_proxies": {}}
    monkeypatch.setattr(agent_reader, "read_page", lambda *_: page)

    found = recent_outages.add_for_address(None, HEALTHY, "aks", address)

    assert (len(found.recent_outages), found.unavailable) == (count, ())


def test_outages_of_two_schedules_are_one_sorted_list(monkeypatch):
    def read(_session, clusters):
        first = 60 if clusters[0].namespace == SCHEDULE_NAMESPACE else 120
        faults = [Fault(at, at + 30) for at in range(first, 500, 120)]
        return Simulation([target("web")], *faults).run(600).records, ()

    monkeypatch.setattr(recent_outages, "_read", read)
    monkeypatch.setattr(recent_outages, "PERIOD_S", float("inf"))

    *lines, rest = recent_outages.add_for_address(None, HEALTHY, "aks", ("web.shop.svc", 80)).recent_outages

    assert [line.split(":")[1] for line in lines] == ["08", "07", "06"]
    assert rest.startswith("5 more")


def test_silent_agent_is_named(monkeypatch):
    def fail(*_):
        raise UnreachableError("no response")

    monkeypatch.setattr(agent_reader, "read_page", fail)

    found = recent_outages.add_for_address(None, HEALTHY, "aks", ("web.shop.svc", 80))

    assert found.unavailable == (("recent outages in aks", "no response"),)


@pytest.mark.parametrize(("error", "count"), [(UnreachableError, 1), (ForbiddenError, 0)])
def test_unread_schedule_is_named_unless_forbidden(monkeypatch, error, count):
    def fail(*_):
        raise error("failed")

    monkeypatch.setattr(agent_reader, "read_schedule_map", fail)

    assert len(recent_outages.add_for_address(None, HEALTHY, "aks", ("web.shop.svc", 80)).unavailable) == count
