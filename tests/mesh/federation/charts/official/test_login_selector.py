"""Test the selector that keeps ServiceAccounts from getting the identities of meshkit's services."""

from __future__ import annotations

import re
import subprocess
from typing import Any

import pytest

from fakes.federation import described, officially
from meshkit.base.model.exposure import Place
from meshkit.mesh.consul import consul_names
from meshkit.mesh.consul.config_entries import GATEWAY_NAME
from meshkit.mesh.federation.charts.official.official_values import RESERVED_NAMES, SELECTOR_KEY
from meshkit.mesh.federation.datacenter_values import consul_values
from meshkit.services.expose.planning.site_configs import get_identity


def pass_through_shell(injector: dict[str, Any]) -> list[str]:
    """Return the arguments that the chart's script makes of the selector, with these values of the user."""
    federation = officially(described(values={"connectInject": injector}))
    values = consul_values(federation, federation.primary, {"aks": "203.0.113.1", "eks": "203.0.113.2"})
    script = f"printf '%s\\n' {values['connectInject'][SELECTOR_KEY]}"
    return subprocess.run(["/bin/sh", "-ec", script], capture_output=True, text=True, check=True).stdout.splitlines()


@pytest.mark.parametrize(
    ("injector", "start"),
    [
        pytest.param({}, "(serviceaccount.name!=default) and ", id="the chart's default"),
        pytest.param({SELECTOR_KEY: ""}, "", id="empty"),
        pytest.param({SELECTOR_KEY: None}, "", id="null"),
        pytest.param(
            {SELECTOR_KEY: "serviceaccount.namespace==shop"}, "(serviceaccount.namespace==shop) and ", id="one word"
        ),
        pytest.param({SELECTOR_KEY: "'a == \"x\" or b == y'"}, '(a == "x" or b == y) and ', id="quoted for the shell"),
        pytest.param({SELECTOR_KEY: 'a == "x" or b == y\n'}, '(a == "x" or b == y) and ', id="not quoted"),
    ],
)
def test_selector_of_user_still_excludes_reserved_names(injector: dict[str, Any], start: str) -> None:
    assert pass_through_shell(injector) == [start + RESERVED_NAMES]


def test_reserved_names_cover_identities_of_meshkit() -> None:
    pattern = re.compile(RESERVED_NAMES.split('"')[1])
    reserved = [get_identity(Place("aks", "shop")), consul_names.probe_service("aks"), GATEWAY_NAME]
    assert [name for name in (*reserved, "web", "mesh-gateway-ui", "my-meshkit") if pattern.search(name)] == reserved
