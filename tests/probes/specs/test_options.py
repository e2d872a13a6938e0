"""Test the groups of options in probes.yaml, in ``--target`` and in the Python API."""

from pathlib import Path

import pytest

from meshkit.api.python_arguments import as_pairs
from meshkit.base.errors import UsageError
from meshkit.probes.specs import probes_file
from meshkit.probes.specs.probe_request import parse_target

CANARY = "zq7zq7"
HTTP = "http: {url: 'https://a.test', %s}"
TCP = "tcp: {host: a, port: 1, %s}"
TLS = "tls: {host: a, port: 1, %s}"
REF = "{secret: a, key: b}"
OAUTH = f"auth: {{oauth2: {{token_url: 'http://a', client_id: a, client_secret: {REF}, %s}}}}"


@pytest.mark.parametrize(
    ("entry", "text"),
    [
        (HTTP % f"auth: {{bearer: {CANARY}}}", "auth.bearer: expected a reference"),
        (HTTP % f"auth: {{baerer: {REF}}}", "did you mean bearer?"),
        (HTTP % "auth: {bearer: {file: /a}}", "auth.bearer: scheduled probes can't read files"),
        (HTTP % "body: {env: A}", "body: scheduled probes can't read files"),
        (HTTP % "auth: {bearer: {secret: a}}", "expected {secret: NAME, key: KEY}"),
        (HTTP % f"auth: {{bearer:{CANARY}}}", "auth: unknown key"),
        (HTTP % "checks: [{not_matches: '[[:digit:]]'}]", "write [0-9]"),
        (HTTP % r'checks: [{not_matches: "\bdown\b"}]', "use single quotes"),
        (HTTP % "checks: [{header: '', matches: a}]", "header: expected a name"),
        (HTTP % "roots: ca.pem", "PEM format, or a reference"),
        (HTTP % "auth: {}", "expected a login"),
        (HTTP % f"auth: {{user: made-up-{CANARY}}}", "looks like an API key"),
        (HTTP % f"auth: {{user: a, bearer: {REF}}}", "user can't be combined with bearer"),
        (HTTP % f"auth: {{user: a, password: {REF}, bearer: {REF}}}", "password can't be combined with bearer"),
        (HTTP % f"auth: {{headers: {{X-Key: {CANARY}}}}}", "X-Key: expected a reference"),
        (HTTP % OAUTH % f"parameters: {{password: {CANARY}}}", "looks like a secret"),
        (HTTP % f"route: {{proxy: 'http://a:{CANARY}@b'}}", "looks like a secret"),
        (HTTP % f"headers: [Authorization Token {CANARY}]", "does not have the form"),
        (HTTP % f"headers: {{Ocp-Apim-Subscription-Key: made-up-{CANARY}}}", "write ${secret} in its place"),
        (HTTP % f"secret: {REF}", "secret needs ${secret}"),
        (HTTP % f"secret: {CANARY}", "expected a reference"),
        ("http: {url: 'http://a/${secret}'}", "needs the key secret"),
        (HTTP % "checks: [{exists: true}]", "exists needs the key header or json"),
        (r'layers: all, labels: {team: "a\tb"}', "control character U+0009"),
        (HTTP % "route: {proxy: 'socks5://b'}", "proxy must be environment or a URL"),
        (HTTP % "route: {ip: ip4}", "expected 4 or 6"),
        (HTTP % "route: {ip: 6, source: 10.0.0.1}", "not an IPv6 address"),
        (HTTP % "checks: [{json: a}]", "checks.0: expected https or a condition"),
        (HTTP % "checks: [{json: '$.a', equals: 1}]", "json must be a path"),
        (HTTP % "checks: [{not_matches: '('}]", "not_matches is not a regular expression"),
        (HTTP % "method: HEAD, checks: [{not_matches: a}]", "no body to check"),
        (HTTP % "identity: /a/cert.pem", "use the key client"),
        (HTTP % "tls_versions: [1.0, 1.3]", "consecutive versions"),
        (HTTP % f"auth: {{bearer: {REF}}}" + ", by: node", "get no secrets"),
        (TCP % f"steps: [{{send: 'AUTH {CANARY}'}}]", "looks like a secret"),
        (TCP % "steps: [{send: a, expect: b}]", "exactly one of"),
        (TCP % "steps: [{expect: a}, {send: '${1}'}]", "no such group"),
        (TCP % "steps: [{send_hex: xy}]", "hexadecimal"),
        (TCP % "steps: [{starttls: true}]", "replace tcp with tls"),
        (TLS % "starttls: pop3", "one of smtp, imap, postgres"),
        (TLS % "" + ", expect: certificate > 14s", "a time in d or h"),
        ("icmp: {host: a, route: {proxy: 'http://b'}}", "unknown key"),
        ("redis: {host: a, tls_versions: 1.3}", "need tls: true"),
        ("dns: {name: a, rcodes: [nope]}", "not a code"),
        ("layers: all, labels: {service: a}", "such as target_service"),
        ("layers: all, labels: {a-b: c}", "the name of a label"),
        ("layers: all, retries: 6", "from 0 to 5"),
    ],
)
def test_invalid_option_has_clear_error(tmp_path, entry, text):
    file = tmp_path / "probes.yaml"
    file.write_text(f"probes:\n- {{name: a, {entry}}}\n")
    with pytest.raises(UsageError) as raised:
        probes_file.load(file, ["aks", "eks"])
    assert text in raised.value.text
    assert CANARY not in raised.value.text


def test_dots_yaml_and_python_give_same_fields():
    fields = {
        "auth": {"user": "a", "password": {"file": "/p"}, "headers": {"X-Key": {"env": "K"}}},
        "checks": [{"matches": r"\d{2}ü"}, {"json": "a", "equals": "true"}],
        "route": {"ip": 4},
        "statuses": [200, 204],
        "roots": {"file": "/ca"},
        "body": '{"file": "x"}',
    }
    given = ["auth.user=a", "auth.password.file=/p", "auth.headers.X-Key={env: K}", r"checks.matches=\d{2}ü"]
    given += ["checks={json: a, equals: true}", "route.ip=4", "roots={file: /ca}", 'body={"file": "x"}']
    given += ["statuses=[200,204]"]
    assert parse_target("http", given) == fields
    assert parse_target("http", as_pairs(fields | {"roots": {"file": Path("/ca")}})) == fields


@pytest.mark.parametrize("text", ["auth.baerer=", "url.a=", "auth={bearer: ", "auth.bearer ", "auth.bearer:"])
def test_invalid_target_does_not_show_value(text):
    with pytest.raises(UsageError) as raised:
        parse_target("http", [text + CANARY])
    assert CANARY not in raised.value.message


def test_repeated_conditions_all_apply():
    parsed = parse_target("http", ["contains=a", "contains=b.c", "matches=d", "matches=e+"])
    assert parsed == {"contains": "a", "matches": "d", "checks": [{"matches": r"b\.c"}, {"matches": "e+"}]}


def test_usual_spellings_of_other_tools_are_accepted(tmp_path):
    file = tmp_path / "probes.yaml"
    fields = "statuses: [], headers: {Accept: a, X-Version: 1.10, Cookie: lang=en}, contains: 404"
    file.write_text(f"probes:\n- {{name: a, {HTTP % fields}, labels: {{tier: 1, team: 'a\xa0👩\u200d💻'}}}}\n")
    (entry,) = probes_file.load(file, ["aks"]).entries
    assert entry.target["headers"] == ["Accept: a", "X-Version: 1.10", "Cookie: lang=en"]
    assert (entry.target["contains"], entry.labels["tier"]) == ("404", "1")


def test_target_takes_headers_as_mapping():
    entry = {"name": "a", "http": {"url": "http://a", **parse_target("http", ["headers={A: 1.10}", "headers=B: c"])}}
    assert probes_file.from_arguments(entry, ["aks"], 1, 1, "").target["headers"] == ["A: 1.10", "B: c"]
