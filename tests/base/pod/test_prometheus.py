"""Test the Prometheus text."""

import pytest

from meshkit.base.pod.prometheus import Buckets, MetricFamily, format_metrics


@pytest.mark.parametrize(("labels", "line"), [((), 'a_bucket{le="1"} 2'), ((("b", "c"),), 'a_bucket{b="c",le="1"} 2')])
def test_bucket_has_commas_only_between_labels(labels, line):
    family = MetricFamily("a", "histogram", "A.", [(labels, Buckets([1], [2, 3], 9.0))])
    assert line in format_metrics([family]).splitlines()
