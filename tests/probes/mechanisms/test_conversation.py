"""Test conversations, STARTTLS and TLS versions."""

import ssl
from datetime import timedelta

import pytest

from probes import responders
from probes.authority import Authority, server_context
from probes.sites import talk

CA = Authority()
EHLO = "EHLO meshkit-probe.invalid\r\n"
SSL_REQUEST = "\0\0\0\x08\x04\xd2\x16\x2f"
BEFORE_TLS = {
    "smtp": [b"220-a\r\n220 b\r\n", EHLO, b"250-a\r\n250 starttls\r\n", "STARTTLS\r\n", b"220 go\r\n"],
    "imap": [b"* OK a\r\n", "tls STARTTLS\r\n", b"* note\r\ntls OK go\r\n"],
    "postgres": [SSL_REQUEST, b"S"],
}


def converse(prober, mechanism, script, **options):
    with responders.tcp(talk(*script)) as port:
        return prober.run(mechanism, host="127.0.0.1", port=port, **options)


@pytest.mark.parametrize(
    ("script", "steps", "result"),
    [
        ([b"x\r\nPING :7\r\n", "7\n", b"hi\n"], [{"expect": r":(\d)$"}, {"send": "${1}\n"}, {"expect": "hi"}], "ok: "),
        ([b"login: ", "a", b"hi"], [{"expect": "login: $"}, {"send": "a"}, {"expect": "^hi$"}], "ok: "),
        (["\0\xff", b"\xfe\n\x80"], [{"send_hex": "00 ff"}, {"expect_hex": "fe0a"}, {"expect": r"\x80"}], "ok: "),
        ([b"a\n"], [{"expect": "a"}, {"expect": "a"}], "closed: expected 'a', received nothing"),
        ([b"a\n-ERR\r\n"], [{"expect": "OK"}], "reply_unexpected: expected 'OK', received '-ERR'"),
        ([b"N", responders.stay], [{"expect_hex": "53"}], "reply_unexpected: expected '53', received 'N'"),
        ([bytes(2 << 20)], [{"expect": "a"}], "unchecked: the target sent more than 1048576 bytes"),
        (
            ["AUTH zq7\n", b"wrong: zq7\n"],
            [{"send": "AUTH ${secret}\n", "secret": {"env": "A"}}, {"expect": "OK"}],
            "reply_unexpected: expected 'OK', received <hidden>",
        ),
    ],
)
def test_steps(prober, script, steps, result):
    prober.set_secrets(A="zq7\n")
    sample = converse(prober, "tcp", script, steps=steps)
    assert f"{sample.reason}: {sample.detail}" == result
    assert min(sample.phases.values()) >= 0


def test_silence_names_missing_line_break(prober):
    sample = converse(prober, "tcp", [responders.stay], steps=[{"send": "PING"}, {"expect": "PONG"}], timeout_s=0.3)
    assert (sample.reason, "doesn't end with a line break" in sample.detail) == ("timeout_processing", True)


@pytest.mark.parametrize("protocol", BEFORE_TLS)
@pytest.mark.parametrize(("minutes", "reason"), [(60, "ok"), (-1, "tls_expired")])
def test_starttls_checks_certificate(prober, tmp_path, protocol, minutes, reason):
    context = server_context(CA.leaf(end=timedelta(minutes=minutes)), tmp_path)
    script = [*BEFORE_TLS[protocol], context, responders.stay]
    sample = converse(prober, "tls", script, starttls=protocol, roots=CA.root)
    assert (sample.reason, bool(sample.certificate)) == (reason, True)


@pytest.mark.parametrize(
    ("protocol", "script", "reason"),
    [
        ("smtp", [b"554 go away\r\n"], "server_error"),
        ("smtp", [b"SSH-2.0-x\r\n"], "wrong_protocol"),
        ("smtp", [b"220 a\r\n", EHLO, b"250 a\r\n", "QUIT\r\n"], "tls_missing"),
        ("smtp", [*BEFORE_TLS["smtp"][:-1], b"454 later\r\n"], "tls_missing"),
        ("smtp", [b"220-a\r\n" * 200], "reply_unexpected"),
        ("imap", [*BEFORE_TLS["imap"][:-1], b"tls BAD no\r\n"], "tls_missing"),
        ("imap", [], "closed"),
        ("postgres", [SSL_REQUEST, b"N"], "tls_missing"),
        ("postgres", [SSL_REQUEST, b"SSH-2.0-x\r\n"], "wrong_protocol"),
    ],
)
def test_refused_starttls_has_reason(prober, protocol, script, reason):
    assert converse(prober, "tls", script, starttls=protocol, verify="none").reason == reason


@pytest.mark.parametrize(("inside", "reason"), [(b"safe\n", "ok"), (b"no\n", "reply_unexpected")])
def test_text_before_handshake_does_not_count_after_it(prober, tmp_path, inside, reason):
    script = [b"go\nsafe\n", server_context(CA.leaf(), tmp_path), inside]
    steps = [{"expect": "go"}, {"starttls": True}, {"expect": "safe"}]
    assert converse(prober, "tls", script, steps=steps, roots=CA.root).reason == reason


@pytest.mark.parametrize(
    ("versions", "reason"), [(["1.3", "1.2"], "ok"), (["1.3"], "tls_alert"), (["1.0", "1.1"], "tls_alert")]
)
def test_tls_versions_limit_handshake(prober, tmp_path, versions, reason):
    context = server_context(CA.leaf(), tmp_path)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    assert converse(prober, "tls", [context, responders.stay], tls_versions=versions, roots=CA.root).reason == reason
