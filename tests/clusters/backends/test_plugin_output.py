"""Test which parts of a credential plugin's stderr are shown."""

from __future__ import annotations

import pytest

from meshkit.clusters.backends.plugin_output import redact


@pytest.mark.parametrize("secret", ["hunter2", "xKqPzt", "493817", "pa$$word", "ab-3f9c"])
def test_short_word_that_is_not_language_is_hidden(secret: str) -> None:
    assert redact(f"refused {secret} for you".encode()) == ["refused ... for you"]


@pytest.mark.parametrize("form", ["password: %s is wrong", "password '%s' is wrong", "pin=%s"])
def test_plain_word_after_a_label_is_hidden(form: str) -> None:
    assert "fish" not in redact((form % "fish").encode())[0]


def test_plain_word_that_the_plugin_received_or_printed_is_hidden() -> None:
    assert redact(b"cat and dog in catalog", b'{"status": {"token": "dog', ["cat", ""]) == ["... and ... in catalog"]


@pytest.mark.parametrize(
    "line",
    [
        "Error when retrieving token from sso: Token has expired and refresh failed",
        "An error occurred (AccessDenied) when calling the AssumeRole operation in eu-west-1",
        "AADSTS700082: The refresh token has expired. Run 'az login'",
        "oauth2: 401 invalid_grant, x509: unknown authority, apiVersion v1beta1",
        "Sitzung ungültig",
    ],
)
def test_explanation_is_kept(line: str) -> None:
    assert redact(line.encode()) == [line]
