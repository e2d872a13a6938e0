"""Test removing secrets from support bundles."""

from __future__ import annotations

import base64
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.diagnosis.support.bundle_content import Redactor

CANARY = "cafe0042-fade-4bad-8bad-0123456789ab"
ACCESSOR = "00000000-0000-0000-0000-000000000002"
KEY = (
    "-----BEGIN PRIVATE KEY-----\n"
    + "\n".join(f"{n:02d}{'Ab3/' * 15}" for n in range(5))
    + "\n-----END PRIVATE KEY-----\n"
)
CERTIFICATE = KEY.replace("PRIVATE KEY", "CERTIFICATE")
JWT = "eyJhbGciOiJSUzI1NiIsImtpZCI6IjEifQ.eyJpc3MiOiJrdWJlcm5ldGVzIn0.c2lnbmF0dXJlLWNhbmFyeQ"


def encode(text: str) -> str:
    """Return a text in base64."""
    return base64.b64encode(text.encode()).decode()


ESCAPED = 'pa"ss\\wörd/+ &42'
"""A secret that each encoding changes. No pattern for unknown secrets matches it."""


@pytest.mark.parametrize(
    ("before", "written", "after"),
    [
        pytest.param("", ESCAPED, "", id="as it is"),
        pytest.param("x", ESCAPED, "y", id="inside of a word"),
        pytest.param('"', r"pa\"ss\\w\u00f6rd/+ &42", '"', id="JSON"),
        pytest.param('"', r"pa\"ss\\wörd/+ \u002642", '"', id="JSON from Go"),
        pytest.param("", json.dumps(json.dumps(json.dumps(ESCAPED)[1:-1])[1:-1])[1:-1], "", id="JSON three times"),
        pytest.param("b'", r'pa"ss\\w\xc3\xb6rd/+ &42', "'", id="Python bytes"),
        pytest.param("?q=", "pa%22ss%5Cw%C3%B6rd%2F%2B%20%2642", "&r=1", id="percent-encoded"),
        pytest.param("", encode(ESCAPED), "", id="base64"),
        pytest.param(r'"{\"a\": \"', r"pa\\\"ss\\\\w\\u00f6rd/+ &42", r'\"}"', id="JSON in JSON"),
    ],
)
def test_known_secret_is_removed_in_any_encoding(before: str, written: str, after: str) -> None:
    redactor = Redactor({"token agent": ESCAPED})
    assert redactor.clean(f"a {before}{written}{after} b") == f"a {before}<redacted: token agent>{after} b"
    assert redactor.counts == {"token agent": 1}


@given(st.text(min_size=8).filter(lambda v: len(v.strip()) >= 8 and "redacted" not in v), st.text(), st.text())
def test_known_secret_is_removed_from_any_text(value: str, before: str, after: str) -> None:
    cleaned = Redactor({"k": value}).clean(f"{before}\n{value}\n{after}")
    assert value not in cleaned.replace("<redacted: k>", "")


def test_lines_of_known_key_are_removed() -> None:
    redactor = Redactor({"server key": KEY})
    for line in KEY.splitlines()[1:-1]:
        assert line not in redactor.clean(f"log: could not parse {line}")


def test_token_in_longer_secret_is_removed() -> None:
    redactor = Redactor({"config": json.dumps({"acl": {"tokens": {"agent": CANARY}}})})
    assert CANARY not in redactor.clean(f"using {CANARY}")


@pytest.mark.parametrize(
    "text",
    [
        KEY,
        json.dumps({"key": KEY}),
        KEY.replace("PRIVATE KEY", "EC PRIVATE KEY"),
        KEY.partition("-----END")[0],
        f"Authorization: Bearer {CANARY}",
        f"authorization: Basic {CANARY}",
        f'"X-Consul-Token": ["{CANARY}"]'.replace("[", "").replace("]", ""),
        f"-H 'X-Consul-Token: {CANARY}'",
        f"GET /v1/agent/self?token={CANARY}&pretty",
        f'{{"SecretID": "{CANARY}"}}',
        f'{{\\"SecretID\\": \\"{CANARY}\\"}}',
        f'"initial_metadata": [{{"key": "x-consul-token",\n "value": "{CANARY}"}}]',
        f"password={CANARY}",
        f"password: {CANARY}",
        f"db_password='{CANARY}'",
        f"token: {CANARY}",
        f'"token":"{CANARY}"',
        f"--from-literal=token={CANARY}",
        f'encrypt = "{CANARY}"',
        f"postgres://shop:{CANARY}@db:5432/shop",
        f"x-api-key: {CANARY}",
        f'{{"X-Api-Key":["{CANARY}"]}}',
        f'{{"Authorization":["Bearer {CANARY}"]}}',
        f'{{"header": {{"key": "x-api-key", "value": "{CANARY}"}}}}',
        f"Cookie: a=b; session={CANARY}",
        f'"cookie": "theme=\\"dark\\"; session={CANARY}"',
        f'password: "two words {CANARY}"',
        f"passphrase = 'two words {CANARY}'",
        json.dumps({"data": json.dumps({"password": f'one "word" {CANARY}'})}),
        json.dumps(json.dumps(json.dumps({"password": CANARY}))),
        f"consul acl token list -token {CANARY}",
        f"--db-password {CANARY}",
        f'["--db-password","{CANARY}"]',
        f"psql --password 'two words {CANARY}'",
        json.dumps({"args": ["--token", CANARY, "--db-password", f"two words {CANARY}"]}, indent=1),
        json.dumps({"values": json.dumps({"args": ["--token", CANARY]}, indent=1)}),
        json.dumps({"agent.hcl": f'server = true\nencrypt = "{CANARY}"\n'}),
        json.dumps({"run.sh": f"consul members\\\n--token {CANARY}\n"}),
        JWT,
        f"DB_PASS={CANARY}",
        f"user: bob, pwd: {CANARY}",
        f'smtpPass: "{CANARY}"',
        f"Server=db;User Id=sa;Pwd={CANARY};",
        f"AccountName=shop;AccountKey={CANARY}==;EndpointSuffix=core.windows.net",
        f"redis://:{CANARY}@redis:6379",
        f"https://shop.blob.core.windows.net/logs?sv=1&sig={CANARY}&se=2",
        f'{{"accessToken": "{CANARY}"}}',
        f"//npm.example/:_authToken={CANARY}",
        f"AWS_SECRET_ACCESS_KEY={CANARY}",
        f"DJANGO_SECRET_KEY={CANARY}",
        f"- name: DB_PASS\n  value: {CANARY}",
        json.dumps([{"name": "AWS_ACCESS_KEY_ID", "value": CANARY}], indent=1),
        json.dumps(json.dumps([{"name": "MYSQL_PWD", "value": CANARY}])),
        f"password: |\n  two words\n  {CANARY}",
        f"<password>{CANARY}</password>",
        f"ALTER USER shop WITH PASSWORD '{CANARY}'",
        f"Authorization: ApiKey {CANARY}",
        f"request with bearer {CANARY}",
        f"curl -u bob:{CANARY} https://shop",
        f"kubectl create secret generic shop --from-literal=x={CANARY}",
        f"apiVersion: v1\nkind: Secret\ndata:\n  x: {CANARY}\n  y: {CANARY}",
        json.dumps({"apiVersion": "v1", "data": {"x": CANARY}, "kind": "Secret"}),
        f"stringData:\n  x: {CANARY}\nkind: Secret",
        KEY.replace("\n", ""),
    ],
)
def test_unknown_secret_is_removed_by_pattern(text: str) -> None:
    redactor = Redactor({})
    cleaned = redactor.clean(f"line before\n{text}\nline after")
    for part in (CANARY, "Ab3/Ab3/", "c2lnbmF0dXJl"):
        assert part not in cleaned
    assert redactor.counts.total() >= 1
    assert cleaned.startswith("line before\n")
    assert cleaned.endswith("line after")


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        ("using AKIAIOSFODNN7EXAMPLE", "AKIAIOSFODNN7EXAMPLE"),
        (f"cloning with ghp_{'a1' * 18}", "a1a1"),
        (f"client-key-data: {encode(KEY)}", encode(KEY)[40:60]),
        (f"tls.pem: {encode(CERTIFICATE + KEY)}", encode(CERTIFICATE + KEY)[-40:-10]),
        (f"token data {encode(JWT)}", encode(JWT)[40:60]),
        (f".dockerconfigjson: {encode(json.dumps({'auths': {'registry': {'auth': CANARY}}}))}", "eyJhdXRocyI6"),
    ],
    ids=["AWS", "GitHub", "private key", "certificate with key", "JWT", "Docker"],
)
def test_secret_with_known_format_is_removed(text: str, secret: str) -> None:
    assert secret in text
    assert secret not in Redactor({}).clean(text)


TOKENS = {"initial_management": CANARY, "agent": CANARY, "default": CANARY, "replication": CANARY}
PROVIDER = {"accessor_id": ACCESSOR, "secret_id": CANARY}


@pytest.mark.parametrize(
    "settings",
    [
        json.dumps({"acl": {"enabled": True, "tokens": TOKENS}}),
        json.dumps({"acl": {"tokens": {"managed_service_provider": [PROVIDER], **TOKENS}}}, indent=2),
        "acl {\ntokens {\n" + "".join(f'  {name} = "{value}"\n' for name, value in TOKENS.items()) + "}\n}\n",
        f'acl = {{ tokens = {{ agent = "{CANARY}", default = "two words {CANARY}" }} }}',
    ],
    ids=["JSON", "JSON with lists", "HCL blocks", "HCL on one line"],
)
@pytest.mark.parametrize("depth", range(3))
def test_tokens_in_server_settings_are_removed(settings: str, depth: int) -> None:
    text = settings
    for _ in range(depth):
        text = json.dumps({"data": {"server.json": text}}, indent=1)
    redactor = Redactor({})
    cleaned = redactor.clean(text)
    assert CANARY not in cleaned
    assert redactor.counts.total() == settings.count(CANARY)
    assert cleaned.count(ACCESSOR) == settings.count(ACCESSOR)
    for _ in range(depth):
        cleaned = json.loads(cleaned)["data"]["server.json"]


@pytest.mark.parametrize(
    ("text", "cleaned"),
    [
        ('{"password": "a \\"b\\" c", "user": "bob"}', '{"password": "<redacted: field>", "user": "bob"}'),
        ("set-cookie: session=0123456; Path=/", "set-cookie: <redacted: header>; Path=/"),
        ("cookie: a=1; b=2, and more", "cookie: <redacted: header>, and more"),
        ('"--token","0123-abcd","--verbose"', '"--token","<redacted: argument>","--verbose"'),
        ("-token 0123-abcd -address x", "-token <redacted: argument> -address x"),
    ],
)
def test_text_around_secret_is_kept(text: str, cleaned: str) -> None:
    assert Redactor({}).clean(text) == cleaned


def test_cookie_after_known_secret_is_removed() -> None:
    assert CANARY not in Redactor({"k": "0123456789"}).clean(f"cookie: a=0123456789; b={CANARY}")


@pytest.mark.parametrize(
    "text",
    [
        CERTIFICATE,
        'agent.acl: Error resolving token: error="Error communicating with the ACL Datacenter: No path"',
        "agent.server.replication.acl.token: started ACL Token replication",
        '"secret": {"secretName": "meshkit-ca", "defaultMode": 288}',
        '"secretName": "meshkit-probe-token"',
        '"automountServiceAccountToken": false',
        "spiffe://11111111-2222.consul/ns/default/dc/aks/svc/mesh-probe-aks",
        "https://10.99.1.1:6443/api",
        '{"name": "meshkit-probe-token", "key": "token"}',
        '"token": null, "password": true',
        f"accessor {ACCESSOR}",
        f'"AccessorID": "{ACCESSOR}", "Tokens": 3',
        f'"tokens": {{"enable_token_persistence": true, "provider": [{{"accessor_id": "{ACCESSOR}"}}]}}',
        "--token-file /consul/login/acl-token --password-file=/etc/db",
        '["--token-file", "/consul/login/acl-token", "--secret-name", "shop"]',
        '["--token", "/var/run/secrets/tokens/shop", "--password", "--verbose"]',
        '-token "$CONSUL_HTTP_TOKEN" -token $(TOKEN) -token="$(cat /consul/token)"',
        "the flag --token needs a value, and all tokens {of this kind} are old",
        '{"error": "no password:", "code": 1}, {"error": "no token=", "code": 2}',
        "cookie jar is empty",
        "PWD=/consul/data",
        "second pass: reading files",
        "verdict: pass, result=pass",
        "caCert: {secretName: meshkit-ca, secretKey: tls.crt}",
        "- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef:\n      name: shop\n      key: password",
        '{"name": "CONSUL_HTTP_TOKEN_FILE", "value": "/consul/token"}',
        f"tls.crt: {encode(CERTIFICATE)}",
        '{"apiVersion": "v1", "data": {"level": "debug"}, "kind": "ConfigMap"}',
        "docker run -u 1000:1000",
        "",
    ],
)
def test_useful_text_is_kept(text: str) -> None:
    redactor = Redactor({"gossip key": "zzzzzzzzzzzzzzzzzzzzzz", "a short one": "ca"})
    assert redactor.clean(text) == text
    assert redactor.counts.total() == 0


def test_certificate_in_secret_is_kept() -> None:
    assert Redactor({"ca": CERTIFICATE}).clean(CERTIFICATE) == CERTIFICATE


@given(st.text())
def test_clean_is_idempotent(text: str) -> None:
    redactor = Redactor({"token": CANARY})
    once = redactor.clean(f"{text}{CANARY}{text}")
    assert redactor.clean(once) == once
