"""Test how options of ``lab up`` change a cluster's firewall and load balancers."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from meshkit.base.errors import UsageError
from meshkit.lab.traffic import traffic_settings
from meshkit.lab.traffic.traffic_settings import CLOSED, Openings, Settings, SettingsChange

OLD = Settings(firewall=True, openings=Openings((8080,), (8301,), api_server=True), load_balancer_delay_s=30)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (SettingsChange(), OLD),
        (SettingsChange(routed_pods=True), replace(OLD, routed_pods=True)),
        (SettingsChange(strict=True), replace(OLD, strict=True)),
        (SettingsChange(firewall=True), replace(OLD, openings=CLOSED)),
        (SettingsChange(firewall=False), Settings(load_balancer_delay_s=30)),
        (SettingsChange(load_balancer_delay_s=0), replace(OLD, load_balancer_delay_s=0)),
        (SettingsChange(openings=Openings((80,))), replace(OLD, openings=replace(OLD.openings, tcp_ports=(80, 8080)))),
    ],
)
def test_change_keeps_other_settings(change: SettingsChange, expected: Settings) -> None:
    change.check("aks", OLD)
    assert change.applied(OLD) == expected


@pytest.mark.parametrize(("firewall", "old"), [(None, Settings()), (False, OLD)])
def test_rule_without_firewall_is_refused(*, firewall: bool | None, old: Settings) -> None:
    with pytest.raises(UsageError, match="the firewall is off") as raised:
        SettingsChange(firewall, Openings((8080,), api_server=True)).check("aks", old)
    assert raised.value.hint.endswith("meshkit lab up aks --firewall --open-port 8080/tcp --open-api-server")


def test_released_file_is_not_strict_until_it_is_changed(tmp_path: Path) -> None:
    file = tmp_path / "traffic.json"
    openings = '{"tcp_ports": [8080], "udp_ports": [8301], "api_server": true}'
    file.write_text(f'{{"firewall": true, "openings": {openings}, "load_balancer_delay_s": 30}}')
    assert traffic_settings.read(file) == OLD
    traffic_settings.write(file, replace(OLD, strict=True))
    assert SettingsChange(firewall=False).applied(traffic_settings.read(file)).strict
    assert SettingsChange.create_reset(OLD).applied(traffic_settings.read(file)) == OLD


def test_cluster_without_file_has_defaults(tmp_path: Path) -> None:
    file = tmp_path / "traffic.json"
    assert traffic_settings.read(file) == Settings()
    traffic_settings.write(file, OLD)
    assert traffic_settings.read(file) == OLD
