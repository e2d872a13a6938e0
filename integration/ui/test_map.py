"""Test the map in Chromium, with simulated clusters."""

import pytest
from ui.page import show, until
from ui.test_page import serving

from ui.traffic_worlds import add_traffic
from ui.worlds import create_world, name_datacenters

CLIPPED = """
return [...document.querySelectorAll(".arrow a, .node")]
  .filter((each) => each.scrollWidth > each.clientWidth || each.scrollHeight > each.clientHeight)
  .map((each) => each.textContent);
"""


@pytest.mark.parametrize("count", [2, 6, 60])
def test_map_fits_its_texts_and_leads_to_a_cluster(chromium, count):
    first, second, *_ = name_datacenters(count)
    world = add_traffic(create_world(count), cut=[(first, second)], failing=[second])
    with serving(world) as server:
        show(chromium, server.create_address())
        assert chromium.run(CLIPPED) == []
        assert chromium.run("return document.querySelectorAll('svg .node a').length") == count
        chromium.click(f".node a[href='/map/{first}']")
        until(lambda: f"Traffic of {first}" in chromium.run("return document.title"))
        assert chromium.run("return document.querySelector('.arrow.broken').dataset.key") == f"{first} {second}"
