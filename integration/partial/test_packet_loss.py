"""Lose packets between the clusters, which delays requests but hardly fails any."""

import pytest
from lab_clusters import CUTS_LINKS
from partial.grid import Fault
from partial.trial import run_case

pytestmark = [pytest.mark.lab, CUTS_LINKS]


def test_loss_in_one_direction_is_found_at_the_network(scene):
    result = run_case(scene, scene.lab, Fault("source", "link", "share", "errors", direction="responses", percent=25))
    assert result.score.passes, str(result)
    assert result.trace.output["cause"]["code"] == "packet_loss"
