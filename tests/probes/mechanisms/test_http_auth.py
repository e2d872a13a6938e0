"""Test logins, OAuth2 tokens and client certificates, and where they must not go."""

import base64
import itertools
import json
import os
import ssl
import subprocess
import threading
from urllib.parse import parse_qsl

import pytest

from linux_only import require_programs
from meshkit.probes.engine import Engine
from meshkit.probes.mechanisms import http_auth
from meshkit.probes.probe import Probe, create_target
from meshkit.probes.transport import logins
from probes import http2_server, responders
from probes.authority import Authority, server_context
from probes.once import SERIES
from probes.sites import redirect, reply, serve_site

CANARY = "zq7"
"""Too short and too plain for any redaction."""
SECRET = {"env": "SECRET"}
CLIENT = {"cert": {"env": "CERT"}, "key": {"env": "KEY"}}


@pytest.fixture(autouse=True)
def secret(prober):
    prober.set_secrets(SECRET=f"{CANARY}\n")


def basic(pair):
    return f"Basic {base64.b64encode(pair.encode()).decode()}"


@pytest.mark.parametrize(
    ("login", "header", "value"),
    [
        ({"bearer": SECRET}, "Authorization", f"Bearer {CANARY}"),
        ({"user": "jürgen", "password": SECRET}, "Authorization", basic(f"jürgen:{CANARY}")),
        ({"user": SECRET, "password": SECRET}, "Authorization", basic(f"{CANARY}:{CANARY}")),
        ({"headers": {"X-Api-Key": SECRET}}, "X-Api-Key", CANARY),
    ],
)
def test_login_and_its_cookie_stay_with_origin(prober, login, header, value):
    with serve_site(reply(401)) as other:
        pages = {"/": redirect("/next", "Set-Cookie: id=1"), "/next": redirect(other.url)}
        with serve_site(pages) as site:
            sample = prober.run("http", url=site.url, auth=login)
    assert [(each.headers[header], each.headers["Cookie"]) for each in site.requests] == [
        (value, None),
        (value, "id=1"),
    ]
    assert [(each.headers[header], each.headers["Cookie"]) for each in other.requests] == [(None, None)]
    assert sample.detail.endswith("401, after a redirect to another origin, which gets no credentials")


def run_curl(*arguments):
    require_programs("curl")
    subprocess.run(["curl", "-q", "--noproxy", "*", "-s", *arguments], check=True, capture_output=True, timeout=60)


@pytest.mark.parametrize(
    ("login", "pair"), [({"user": SECRET}, f"{CANARY}:"), ({"password": SECRET}, f":{CANARY}"), ({"user": "a"}, "a:")]
)
def test_half_of_basic_login_equals_that_of_curl(prober, login, pair):
    with serve_site(reply()) as site:
        run_curl("-u", pair, site.url)
        assert prober.run("http", url=site.url, auth=login).ok
    assert [each.headers["Authorization"] for each in site.requests] == [basic(pair)] * 2


def test_secret_body_does_not_follow_redirect(prober):
    with serve_site(reply()) as other, serve_site(redirect(other.url, status=307)) as site:
        sample = prober.run("http", url=site.url, method="POST", body=SECRET)
    assert (sample.reason, site.requests[0].body, other.requests) == ("http_redirects", f"{CANARY}\n".encode(), [])


@pytest.mark.parametrize(
    ("answer", "options"),
    [
        (CANARY.encode(), {}),
        (redirect(f"/{CANARY}"), {"redirects": 0}),
        (redirect(f"ftp://{CANARY}"), {}),
        (redirect(f"http://{CANARY}..x/"), {}),
        ({"/": redirect(f"/{CANARY}"), f"/{CANARY}": reply()}, {}),
        (reply(200, json.dumps({"a": CANARY})), {"checks": [{"json": "a", "equals": "b"}]}),
        (reply(200, "", f"A: {CANARY}"), {"checks": [{"header": "A", "equals": "b"}]}),
    ],
)
def test_echoed_secret_is_in_no_result(prober, answer, options):
    with serve_site(answer) as site:
        sample = prober.run("http", url=site.url, auth={"bearer": SECRET}, **options)
    assert sample.detail or sample.answers
    assert CANARY not in repr(sample)


def test_grpc_sends_token_and_hides_echo(prober):
    def echo(connection, stream, headers, body):
        status = "16" if headers["authorization"] == f"Bearer {CANARY}" else "2"
        fields = [("grpc-status", status), ("grpc-message", CANARY)]
        http2_server.answer(200, headers=fields)(connection, stream, headers, body)

    with responders.tcp(http2_server.serve(echo)) as port:
        sample = prober.run("grpc", host="127.0.0.1", port=port, auth={"bearer": SECRET})
    assert sample.detail == "UNAUTHENTICATED <hidden>"


@pytest.mark.parametrize("reference", [SECRET, {"env": "PATH"}, {"file": __file__}])
def test_prober_sends_no_line_break_and_follows_no_reference(prober, reference):
    prober.set_secrets(SECRET="a\r\nHost: b")
    with serve_site(reply()) as site:
        sample = prober.run("http", url=site.url, auth={"bearer": reference})
    assert (sample.reason, site.requests) == ("no_credentials", [])


def issue(**more):
    numbers = itertools.count(1)
    return lambda _: reply(200, json.dumps({"access_token": f"t{next(numbers)}", **more}))


def oauth(server, **more):
    return {"oauth2": {"token_url": server.url, "client_id": "a b", "client_secret": SECRET, **more}}


def list_tokens(site):
    return [each.headers["Authorization"].removeprefix("Bearer ") for each in site.requests]


def test_token_lasts_until_expiry_refusal_or_rotation(prober, monkeypatch):
    real = http_auth.monotonic
    with serve_site(issue(expires_in="100")) as server, serve_site({"/": reply(), "/no": reply(401)}) as site:
        login = oauth(server, scopes=["read", "write"], parameters={"audience": "shop"})
        for later_s, path in [(0, "/"), (10, "/"), (100, "/"), (110, "/no"), (110, "/")]:
            monkeypatch.setattr(http_auth, "monotonic", lambda later_s=later_s: real() + later_s)
            prober.run("http", url=site.url + path, auth=login)
        prober.set_secrets(SECRET="other")
        assert prober.run("http", url=site.url, auth=login).ok
    assert list_tokens(site) == ["t1", "t1", "t2", "t2", "t3", "t4"]
    assert server.requests[0].headers["Authorization"] == basic(f"a+b:{CANARY}")
    assert server.requests[0].body == b"grant_type=client_credentials&scope=read+write&audience=shop"


def test_valid_token_outlasts_hanging_server(prober, monkeypatch):
    real = http_auth.monotonic
    ended = threading.Event()
    pages = {"/": issue(expires_in=1000)}
    with serve_site(pages) as server, serve_site(reply()) as site:
        assert prober.run("http", url=site.url, auth=oauth(server)).ok
        pages["/"] = lambda _: ended.wait() and b""
        monkeypatch.setattr(http_auth, "monotonic", lambda: real() + 600)
        assert prober.run("http", url=site.url, auth=oauth(server)).ok
        monkeypatch.setattr(http_auth, "monotonic", lambda: real() + 1000)
        assert prober.run("http", url=site.url, auth=oauth(server), timeout_s=0.1).reason == "oauth_failed"
        ended.set()


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
def test_token_request_follows_redirect_like_curl(prober, status):
    pages = {"/": redirect("/next", status=status), "/next": issue()}
    with serve_site(pages) as server, serve_site(reply()) as site:
        assert prober.run("http", url=site.url, auth=oauth(server)).ok
        run_curl("-L", "-u", f"a+b:{CANARY}", "-d", "grant_type=client_credentials", server.url)
    sent = [(each.method, each.path, each.headers["Authorization"], each.body) for each in server.requests]
    assert (list_tokens(site), sent[:2]) == (["t1"], sent[2:])


def test_login_for_token_stays_with_origin(prober):
    with serve_site(issue()) as other, serve_site(redirect(other.url, status=307)) as server:
        sample = prober.run("http", url=other.url, auth=oauth(server))
    assert (sample.reason, other.requests, "another origin" in sample.detail) == ("oauth_failed", [], True)


def test_loop_of_token_redirects_ends(prober):
    with serve_site(redirect("/", status=307)) as server:
        sample = prober.run("http", url=server.url, auth=oauth(server))
    assert (len(server.requests), "more than 10 redirects" in sample.detail) == (11, True)


def test_server_can_require_login_in_form(prober):
    def answer(request):
        is_known = dict(parse_qsl(request.body.decode())).get("client_secret") == CANARY
        return reply(200, "access_token=t") if is_known else reply(401)

    with serve_site(answer) as server, serve_site(reply()) as site:
        prober.run("http", url=site.url, auth=oauth(server))
    assert list_tokens(site) == ["t"]


@pytest.mark.parametrize(
    "answer",
    [
        reply(500, f'{{"error": "{CANARY}"}}'),
        reply(200, "[1]"),
        reply(200, '{"access_token": "a\\nb"}'),
        redirect("ftp://a"),
    ],
)
def test_failed_token_request_is_not_repeated_at_once(prober, monkeypatch, answer):
    monkeypatch.setattr(http_auth, "monotonic", lambda: 1e9)
    with serve_site(answer) as server:
        samples = [prober.run("http", url=server.url, auth=oauth(server)) for _ in range(3)]
    assert ({each.reason for each in samples}, len(server.requests)) == ({"oauth_failed"}, 1)
    assert CANARY not in repr(samples)


@pytest.mark.parametrize("has_memfd", [True, False])
def test_client_certificate_rotates_and_stays_with_origin(prober, tmp_path, monkeypatch, has_memfd):
    if not has_memfd:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    ca = Authority()
    context = server_context(ca.leaf(), tmp_path, clients=ca.root)
    context.verify_mode = ssl.CERT_OPTIONAL
    with serve_site(reply(), context) as other, serve_site(redirect(other.url), context) as site:
        for name in ("first", "second"):
            leaf = ca.leaf([name])
            prober.set_secrets(CERT=leaf.certificate, KEY=leaf.key, CA=ca.root)
            assert prober.run("http", url=site.url, roots={"env": "CA"}, client=CLIENT).ok
        prober.set_secrets(CERT=leaf.certificate, KEY=ca.leaf().key, CA=ca.root)
        broken = prober.run("http", url=site.url, roots={"env": "CA"}, client=CLIENT)
    assert [each.certificate["subjectAltName"][0][1] for each in site.requests] == ["first", "second"]
    assert [each.certificate for each in other.requests] == [None, None]
    assert broken.reason == "no_credentials"


def test_tls_probe_notices_refused_certificate(prober, tmp_path, monkeypatch):
    ca = Authority()
    leaf = Authority("other").leaf()
    prober.set_secrets(CERT=leaf.certificate, KEY=leaf.key)
    monkeypatch.setattr("meshkit.probes.mechanisms.tls.ALERT_S", 10.0)
    with responders.tls(server_context(ca.leaf(), tmp_path, clients=ca.root), responders.stay) as port:
        assert prober.run("tls", host="127.0.0.1", port=port, roots=ca.root, client=CLIENT).reason == "tls_alert"


def test_secret_in_url_and_header_stays_with_origin_and_out_of_results(prober):
    with serve_site(reply(500)) as other, serve_site(redirect(other.url)) as site:
        url = site.url + "/bot${secret}/me?key=${secret}"
        sample = prober.run("http", url=url, headers=["X-Key: Key ${secret}"], secret=SECRET)
    assert (site.requests[0].path, site.requests[0].headers["X-Key"]) == (
        f"/bot{CANARY}/me?key={CANARY}",
        f"Key {CANARY}",
    )
    assert (other.requests[0].headers["X-Key"], sample.reason, CANARY in repr(sample)) == (None, "http_status", False)


def test_blank_lines_after_token_are_ignored(prober):
    prober.set_secrets(SECRET=f"{CANARY}\r\n  \n")
    with serve_site(reply()) as site:
        prober.run("http", url=site.url, auth={"bearer": SECRET})
    assert list_tokens(site) == [CANARY]


def test_token_server_has_its_own_tls_options_and_secret_parameters(prober, tmp_path):
    ca = Authority()
    leaf = ca.leaf()
    prober.set_secrets(SECRET=CANARY, CERT=leaf.certificate, KEY=leaf.key)
    context = server_context(Authority("other").leaf(["other.test"]), tmp_path, clients=ca.root)
    grant = {"grant_type": "password", "username": "a", "password": SECRET}
    with serve_site(issue(), context) as server, serve_site(reply()) as site:
        assert prober.run("http", url=site.url, auth=oauth(server, verify="none", client=CLIENT, parameters=grant)).ok
    assert dict(parse_qsl(server.requests[0].body.decode())) == grant | {"password": CANARY}


@pytest.mark.parametrize(("token_status", "most"), [(200, 40), (401, 70)])
def test_day_of_refusals_takes_few_tokens(prober, monkeypatch, token_status, most):
    issuer = issue(expires_in=86400) if token_status == 200 else reply(401)
    with serve_site(issuer) as server, serve_site(reply(401)) as site:
        for now in range(0, 86400, 120):
            monkeypatch.setattr(http_auth, "monotonic", lambda now=now: 1e9 + now)
            assert not prober.run("http", url=site.url, auth=oauth(server)).ok
    assert 24 <= len(server.requests) <= most


def repeat(prober, site, count, on_sample=lambda _: None):
    samples = []

    def add(_, sample):
        samples.append(sample)
        on_sample(len(samples))

    target = create_target("http", {"url": site.url, "auth": {"user": "a", "password": SECRET}})
    Engine(prober.resources, add).run([Probe("id", SERIES, target, 0.001, 30.0)], count=count)
    return samples


def test_run_stops_after_refused_password(prober):
    prober.resources.servers.may_repeat = False
    with serve_site(reply(401)) as site:
        (sample,) = repeat(prober, site, 20)
    assert (len(site.requests), "could lock the account" in sample.detail) == (1, True)


def test_schedule_repeats_refused_password_only_after_pause_or_change(prober, monkeypatch):
    def advance(number):
        if number == 5:
            monkeypatch.setattr(logins, "monotonic", lambda: http_auth.monotonic() + 61)
        elif number == 10:
            prober.set_secrets(SECRET="right")

    with serve_site(lambda got: reply(200 if got.headers["Authorization"] == basic("a:right") else 401)) as site:
        samples = repeat(prober, site, 12, advance)
    assert [each.reason for each in samples] == ["http_status"] * 10 + ["ok"] * 2
    assert (len(site.requests), samples[9].detail.endswith("waits 2 min, or for a new secret")) == (4, True)
