"""Test sequences of what teams do, with real proxies on loopback."""

import pytest
from sequences.loopback_driver import CLUSTERS, open_driver
from sequences.runs import Run, create_teams

from meshkit.services.exports.pod import import_writer


@pytest.mark.parametrize("steps", [pytest.param(64, id="short"), pytest.param(2000, id="full", marks=pytest.mark.long)])
def test_calls_match_direct_connections(tmp_path, monkeypatch, steps):
    monkeypatch.setattr(import_writer, "log_event", lambda *_, **__: None)
    teams = create_teams(CLUSTERS, 8)
    with open_driver(tmp_path, teams) as driver:
        Run(driver, teams, steps).verify()
