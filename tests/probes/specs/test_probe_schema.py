"""Test which settings of probes count as secrets."""

from __future__ import annotations

import pytest

from meshkit.probes.specs.probe_schema import is_expected_secret, is_sent_secret


@pytest.mark.parametrize(
    "text",
    [
        '"sessionStore":"UP"',
        '{"token":true}',
        "Basic checks passed",
        "X509v3 Basic Constraints: critical",
        "Bearer token required.",
        "Password:",
        "Cookie: lang=en; theme=dark",
        "Idempotency-Key: canary0123456789",
        "https://a/?key=name&code=404",
        "https://a/bot${secret}/getMe?apikey=${secret}",
        '{"password": "${secret}"}',
        "Token service: running",
        "X-Session-Affinity: sticky",
        "https://a/?tokenizer=standard&private=true&session=off",
    ],
)
def test_mentions_are_no_secrets(text: str) -> None:
    assert (is_sent_secret(text), is_expected_secret(text)) == (False, False)


@pytest.mark.parametrize(
    "text",
    [
        "Authorization: required",
        '{"password": "abc"}',
        '{"user":"a","password":"abc"}',
        "<login><password>abc</password></login>",
        "password=abc&user=a",
        "Cookie: lang=en; session=abc",
        "Ocp-Apim-Subscription-Key: canary0123456789",
        "https://a/?JSESSIONID=abc",
        "https://a/?key=canary0123456789",
        "https://a/bot123:canary01/getMe",
    ],
)
def test_names_count_only_in_requests(text: str) -> None:
    assert (is_sent_secret(text), is_expected_secret(text)) == (True, False)


@pytest.mark.parametrize(
    "text",
    [
        "Basic dTpw",
        "bearer a.b.c",
        "X-Token-Prod: canary0123456789",
        "a://u:p@b",
        "Cookie: id=canary0123456789",
        "-----BEGIN PRIVATE KEY-----",
    ],
)
def test_credentials_are_secrets_everywhere(text: str) -> None:
    assert (is_sent_secret(text), is_expected_secret(text)) == (True, True)
