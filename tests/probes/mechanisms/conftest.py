"""Provide a prober whose probes share tokens, TLS contexts and workers."""

from contextlib import closing

import pytest

from meshkit.probes.transport.probe_resources import ProbeResources
from probes.once import Prober


@pytest.fixture
def prober():
    with closing(ProbeResources()) as resources:
        yield Prober(resources)
