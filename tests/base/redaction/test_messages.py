"""Test the redaction of messages and errors."""

from __future__ import annotations

import base64

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.redaction import messages
from meshkit.diagnosis.support.redaction import Redactor
from meshkit.mesh.pki.material import Token
from meshkit.ui.world import World

SECRET = "pässword\nof mine"


@pytest.mark.parametrize("form", [SECRET, repr(SECRET.encode())[2:-1], base64.b64encode(SECRET.encode()).decode()])
def test_remembered_secret_is_removed_from_messages_and_bundles(form: str) -> None:
    messages.remember(None, 7, "", "\ud800" * 9, SECRET)
    assert messages.redact(f"got {form}.") == Redactor({}).clean(f"got {form}.") == "got <redacted: credential>."


@pytest.mark.parametrize(
    "text", ["Authorization: Bearer abcdefgh was refused", "password: abcdefgh", "{'token': 'abcdefgh'} is invalid"]
)
def test_unknown_secret_is_found_by_its_form(text: str) -> None:
    assert "abcdefgh" not in messages.redact(text)


@pytest.mark.parametrize(
    "text", ["can't read /run/passphrase: Permission denied", "socks5://USER:PASSWORD@HOST", "--from-file=token=FILE"]
)
def test_sentences_and_placeholders_stay(text: str) -> None:
    assert messages.redact(text) == text


def test_error_has_no_secret_of_the_federation() -> None:
    secret = Token.create().reveal()
    error = MeshkitError(f"a {secret}", hint=f"b {secret}")
    error.detail = f"c {secret}"
    assert [error.message, error.hint, error.detail] == [f"{word} <redacted: credential>" for word in "abc"]
    assert secret not in f"{error} {error!r}"


def test_ui_gets_redacted_error() -> None:
    def read() -> None:
        raise MeshkitError(f"denied {Token.create().reveal()}")

    world = World(Federation("mesh", (Datacenter("aks", "aks"),)))
    world.read("aks", "state", 1, read)
    assert world.clusters["aks"].state.error == "denied <redacted: credential>"
