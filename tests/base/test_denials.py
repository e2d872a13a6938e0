"""Tell missing permissions from other errors."""

from __future__ import annotations

import pytest

from meshkit.base import denials
from meshkit.base.denials import HINT, OBSERVER_HINT, THROUGH_OBSERVER, ObserverError
from meshkit.base.errors import ForbiddenError, MeshkitError


def test_observer_error_is_denial_with_any_text():
    error = ObserverError("any text")
    assert denials.is_denial(error)
    assert denials.choose_hint(error) == OBSERVER_HINT


def test_error_that_broken_observer_caused_is_denial():
    error = MeshkitError("can't read the page")
    error.__cause__ = ObserverError("any text")
    assert denials.is_denial(error)


def test_words_of_observer_error_make_no_other_error_a_denial():
    assert not denials.is_denial(MeshkitError(THROUGH_OBSERVER))


def test_only_authorization_of_kubernetes_is_denial():
    refusal = ForbiddenError('User "ann" cannot list resource "pods"')
    assert denials.is_denial(refusal)
    assert denials.choose_hint(refusal) == HINT
    assert not denials.is_denial(ForbiddenError("exceeded quota"))


@pytest.mark.parametrize("reason", [ObserverError(THROUGH_OBSERVER, scope="aks"), THROUGH_OBSERVER])
def test_missing_part_keeps_hint_for_observer(reason):
    with pytest.raises(ObserverError) as raised, denials.explain():
        denials.require_none([("the traffic", reason)])
    assert (raised.value.text, raised.value.hint) == (f"can't read the traffic: {THROUGH_OBSERVER}", OBSERVER_HINT)
