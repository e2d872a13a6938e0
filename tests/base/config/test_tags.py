"""Test the selection of clusters by tags."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshkit.base.config import tags
from meshkit.base.errors import UsageError


@pytest.mark.parametrize(
    ("selectors", "asked"),
    [
        (["env=prod"], {"env": "prod"}),
        (["env"], {"env": None}),
        (["env="], {"env": ""}),
        (["a=b=c", "x/y=z", "a=b=c"], {"a": "b=c", "x/y": "z"}),
        ([], {}),
    ],
)
def test_selectors_match_name_or_value(selectors: list[str], asked: dict[str, str | None]) -> None:
    assert tags.parse_selectors(selectors) == asked


@pytest.mark.parametrize("selectors", [["=prod"], [""], [" =x"], ["env=a", "env=b"], ["env", "env=b"]])
def test_invalid_selectors_are_rejected(selectors: list[str]) -> None:
    with pytest.raises(UsageError) as caught:
        tags.parse_selectors(selectors)
    assert "--tag env=prod" in caught.value.hint or "only once" in caught.value.hint


@pytest.mark.parametrize(
    ("asked", "fits"),
    [({}, True), ({"env": "prod"}, True), ({"env": None}, True), ({"env": "test"}, False), ({"team": None}, False)],
)
def test_has_tags_requires_all_selectors(asked: dict[str, str | None], *, fits: bool) -> None:
    assert tags.has_tags({"env": "prod", "zone": "a"}, asked) is fits


@pytest.mark.parametrize(("text", "expected"), [("", {}), ("# aks: {a: b}", {}), ("aks:\n  # a: b", {"aks": {}})])
def test_tags_can_be_commented_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, expected: object
) -> None:
    monkeypatch.setenv("MESHKIT_CONFIG_DIR", str(tmp_path))
    (tmp_path / "tags.yaml").write_text(text)
    assert tags.load() == expected
