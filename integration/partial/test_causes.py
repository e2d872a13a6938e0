"""Inject one fault for each cause that places a partial fault."""

import pytest
from partial.grid import Fault
from partial.trial import run_case, settle

pytestmark = pytest.mark.lab
FAULTS = {
    "caller_requests_failing": Fault("source", "caller", "path", "hangs"),
    "caller_connections_stalled": Fault("source", "caller", "direction", "hangs"),
    "proxies_connections_failing": Fault("destination", "proxy", "replica", "refuses"),
    "gateway_connections_failing": Fault("source", "gateway", "share", "resets"),
    "gateway_balancer_failing": Fault("destination", "balancer", "share", "resets"),
    "link_connections_failing": Fault("source", "link", "share", "resets"),
    "requests_slow": Fault("destination", "application", "path", "slow"),
}


@pytest.mark.parametrize("code", FAULTS)
def test_trace_names_cause(scene, code):
    assert settle(scene) == []
    result = run_case(scene, scene.lab, FAULTS[code])
    assert result.trace.output["cause"]["code"] == code, str(result)
    assert not result.score.falsely_healthy, str(result)


@pytest.mark.parametrize(
    "fault",
    [
        Fault("source", "caller", "direction", "slow", direction="responses"),
        Fault("destination", "application", "direction", "errors", direction="requests"),
        Fault("destination", "proxy", "path", "hangs"),
    ],
    ids=["unconfirmed responses", "status 400", "undelivered requests"],
)
def test_fault_is_placed_although_envoy_cannot_tell(scene, fault):
    assert settle(scene) == []
    result = run_case(scene, scene.lab, fault)
    assert result.score.passes, str(result)
