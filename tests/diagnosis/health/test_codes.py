"""Test that all references to checks and causes by their codes are valid."""

import pytest

from meshkit.cli import exit_codes
from meshkit.diagnosis.health import exposure_checks
from meshkit.diagnosis.health.health_evaluator import CHECKS
from meshkit.diagnosis.trace import issues
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.services.expose.pod import health_pages

OF_CHECKS = {check.code for check in CHECKS}
OF_CAUSES = {cause.code for cause in (*MESH_CAUSES, *EXPOSURE_CAUSES)}


@pytest.mark.parametrize(
    ("used", "known"),
    [
        pytest.param({code for check in CHECKS for code in check.codes}, OF_CAUSES, id="causes of checks"),
        pytest.param({code for check in CHECKS for code in check.caused_by}, OF_CHECKS, id="origins"),
        pytest.param(set(exposure_checks.CAUSED_BY), OF_CAUSES, id="consequences"),
        pytest.param(issues.DENIALS, OF_CAUSES, id="denials"),
        pytest.param({*health_pages.REASONS.values(), health_pages.NO_ENVOY}, OF_CAUSES, id="metrics of proxies"),
        pytest.param(exit_codes.UNREACHABLE, OF_CHECKS | OF_CAUSES, id="exit codes"),
    ],
)
def test_codes_exist(used, known):
    assert used
    assert used <= known


def test_cause_that_replaces_a_check_keeps_its_exit_code():
    causes = {code for check in CHECKS if check.code in exit_codes.UNREACHABLE for code in check.codes}
    assert causes == exit_codes.UNREACHABLE - OF_CHECKS
