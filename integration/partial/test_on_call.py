"""Break an application in ways that a test request easily misses."""

import pytest
from partial.grid import Fault
from partial.trial import run_case, settle

pytestmark = pytest.mark.lab


def test_failing_path_breaks_the_trace(scene):
    assert settle(scene) == []
    result = run_case(scene, scene.lab, Fault("destination", "application", "path", "errors", path="/api/orders"))
    assert result.score.passes, str(result)
    assert result.client["failures"].keys() == {"HTTP/1.1 500"}
    assert (result.trace.output["verdict"], result.trace.exit_code, result.status.exit_code) == ("broken", 1, 1)
    evidence = result.trace.output["cause"]["evidence"]
    assert "500" in evidence
    assert "/api/orders" in evidence


def test_ready_pod_that_never_answers_is_named(scene):
    assert settle(scene) == []
    result = run_case(scene, scene.lab, Fault("destination", "application", "replica", "hangs"))
    assert result.score.passes, str(result)
    assert "TimeoutError" in result.client["failures"]
    assert result.status.exit_code == 1
    assert "requests_failing" in {each["code"] for each in result.status.output["problems"]}
