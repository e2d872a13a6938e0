"""Test the types for secrets, which hide the values in texts and logs."""

from __future__ import annotations

import base64
import copy
import json
import logging
import pickle
import traceback
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from meshkit.base.errors import MeshkitError
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey, Secret, Token

CANARY = "canary-5f3a9c"
KINDS = [Secret, GossipKey, Token, PrivateKey]

SHOWN: dict[str, Callable[[Any], object]] = {
    "repr": repr,
    "str": str,
    "an f-string": lambda s: f"{s}",
    "an f-string with a width": lambda s: f"{s:>40}",
    "an f-string with repr": lambda s: f"{s!r}",
    "format": "{}".format,
    "the percent sign": lambda s: "%s %r" % (s, s),  # noqa: UP031 - tests the old format on purpose
    "a list": lambda s: str([s]),
    "a mapping": lambda s: str({"key": s}),
    "an exception": lambda s: str(MeshkitError(f"failed with {s}")),
    "its attributes": lambda s: str(getattr(s, "__dict__", "")),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("show", SHOWN.values(), ids=SHOWN.keys())
def test_secret_is_redacted_in_text(kind: type[Secret], show: Callable[[Any], object]) -> None:
    assert CANARY not in str(show(kind(CANARY)))


def test_secret_is_redacted_in_logs(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG):
        logging.getLogger("test").error("token %s", Token(CANARY))
    assert CANARY not in caplog.text
    assert "<redacted>" in caplog.text


@pytest.mark.parametrize(
    "leave",
    [pickle.dumps, copy.copy, copy.deepcopy, json.dumps],
    ids=["pickled", "copied", "copied deeply", "written as JSON"],
)
def test_secret_cannot_be_serialized(leave: Callable[[Any], object]) -> None:
    with pytest.raises(TypeError) as caught:
        leave(Token(CANARY))
    assert CANARY not in "".join(traceback.format_exception(caught.value))


def test_reveal_returns_value() -> None:
    assert Secret(CANARY).reveal() == CANARY


def test_equal_secrets_have_equal_hashes() -> None:
    assert Token("a") == Token("a")
    assert Token("a") != Token("b")
    assert len({Token("a"), Token("a"), Token("b")}) == 2


def test_secrets_of_different_types_are_not_equal() -> None:
    assert Token("a") != GossipKey("a")
    assert Token("a") != "a"


def test_created_secrets_are_valid_and_unique() -> None:
    keys = {GossipKey.create().reveal() for _ in range(20)}
    tokens = {Token.create().reveal() for _ in range(20)}
    assert len(keys) == len(tokens) == 20
    assert all(len(base64.b64decode(key)) == 32 for key in keys)
    assert all(token[14] == "4" and Token.parse(token).reveal() == token for token in tokens)


@example("0000000000000000000000000canary:")
@given(st.text() | st.binary(max_size=40).map(lambda b: base64.b64encode(b).decode()))
def test_parse_rejects_invalid_key_without_showing_it(text: str) -> None:
    for kind in (GossipKey, Token):
        try:
            assert kind.parse(text).reveal()
        except MeshkitError as error:
            shown = "".join(traceback.format_exception(error)).replace(__file__, "")
            assert len(text) < 12 or text not in shown


@pytest.mark.parametrize("size", [0, 16, 31, 33])
def test_parse_rejects_gossip_key_of_other_size(size: int) -> None:
    with pytest.raises(MeshkitError, match="not 32 bytes"):
        GossipKey.parse(base64.b64encode(bytes(size)).decode())
