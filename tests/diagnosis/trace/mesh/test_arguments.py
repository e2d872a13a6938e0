"""Test parsing DATACENTER/SERVICE arguments."""

from __future__ import annotations

import pytest

from fakes.federation import described
from meshkit.base.errors import UsageError
from meshkit.diagnosis.trace.mesh import arguments


def test_parse_path() -> None:
    found = arguments.parse_path(described(), "eks/frontend", "aks/backend")

    assert (str(found), found.crosses) == ("eks/frontend to aks/backend", True)
    assert not arguments.parse_path(described(), "aks/frontend", "aks/backend").crosses


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("frontend", "expected DATACENTER/SERVICE"),
        ("/frontend", "expected DATACENTER/SERVICE"),
        ("eks/", "expected DATACENTER/SERVICE"),
        ("eks/front end", "expected DATACENTER/SERVICE"),
        ("eks/*", "expected DATACENTER/SERVICE"),
        ("eks/a/b", "expected DATACENTER/SERVICE"),
        ("gcp/frontend", "federation mesh has no datacenter gcp"),
    ],
)
def test_find_service_rejects_invalid_arguments(text: str, words: str) -> None:
    with pytest.raises(UsageError, match=words):
        arguments.find_service(described(), text)


def test_find_service_suggests_similar_datacenter() -> None:
    with pytest.raises(UsageError) as refused:
        arguments.find_service(described(), "ekss/frontend")
    assert refused.value.hint == "use eks/frontend"
