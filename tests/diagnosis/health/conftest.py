"""Provide a federation with two services."""

import pytest

from fakes.shop import create_shop


@pytest.fixture
def shop():
    return create_shop()
