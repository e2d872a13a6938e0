"""Test checks of HTTP responses and DNS records, also across redirects and with retries."""

import json
import time
from datetime import timedelta

import pytest

from meshkit.probes import probe_report
from meshkit.probes.engine import Engine
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.mechanisms.conversation import Step
from meshkit.probes.pod.agent_metrics import SeriesMetrics
from meshkit.probes.probe import Probe, create_target, parse_probe
from meshkit.probes.sample import Sample
from meshkit.probes.specs import probes_file
from meshkit.probes.specs.probe_request import parse_target
from meshkit.probes.transport import search_workers, searches
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_dns import answers, server
from probes.once import SERIES
from probes.sites import redirect, reply, serve_site

DOCUMENT = '{"up": true, "n": 5.0, "a.b": "grün", "parts": [{"state": "up", "x": 1}, {"state": "down"}], "none": []}'
PAGES = {"/": reply(302, "oops", "Location: /b", "Set-Cookie: a=1"), "/b": reply(200, DOCUMENT, "Via: a", "Via: b")}
IN_REDIRECT = " in a redirect with status 302"
ONLY_LAST = "; to check only the final response, add hop: last"
CHECKS = [
    ({"matches": "grün", "not_matches": "error"}, ""),
    ({"matches": "oops"}, "the body does not match 'oops'"),
    ({"not_matches": "oops"}, f"the body matches 'oops'{IN_REDIRECT}{ONLY_LAST}"),
    ({"not_matches": "oops", "hop": "last"}, ""),
    ({"header": "Set-Cookie", "not_matches": ""}, f"the header Set-Cookie matches ''{IN_REDIRECT}{ONLY_LAST}"),
    ({"header": "location", "equals": "/b", "hop": "first"}, ""),
    ({"header": "via", "matches": "b"}, ""),
    ({"header": "via", "matches": "b", "hop": "all"}, f"the header via is missing{IN_REDIRECT}"),
    ({"header": "via", "all_match": "a"}, "the header via does not match 'a', received 'b'"),
    ({"json": "up", "equals": "true"}, ""),
    ({"json": "n", "equals": "5", "above": 0, "below": 5.5}, ""),
    ({"json": "n", "below": 0}, "the JSON value n is not below 0, received '5'"),
    ({"json": "/a.b", "above": 0}, "the JSON value /a.b is not above 0, received 'grün'"),
    ({"json": "parts.0.state", "equals": "up"}, ""),
    ({"json": "parts.*.state", "equals": "up"}, "the JSON value parts.*.state is not 'up', received 'down'"),
    ({"json": "parts.*.x", "equals": "1"}, "the JSON value parts.*.x is missing"),
    ({"json": "none.*.level", "not_matches": "down"}, ""),
    ({"json": "none.*", "equals": "up"}, "the JSON value none.* is missing"),
    ({"json": "renamed.*", "not_matches": "down"}, "the JSON value renamed.* is missing"),
    ({"json": "parts.*.renamed", "not_matches": "down"}, "the JSON value parts.*.renamed is missing"),
    ({"json": "parts.*.x", "matches": "1"}, ""),
    ({"json": "parts.*.x", "equals": "1", "optional": True}, ""),
    ({"json": "errors", "exists": False}, ""),
    ({"json": "parts.*.x", "exists": False}, "the JSON value parts.*.x exists, received '1'"),
    ({"json": "parts.*.x", "exists": True}, "the JSON value parts.*.x is missing"),
    ({"header": "Age", "exists": True}, "the header Age is missing"),
    ({"header": "Age", "matches": "1", "optional": True}, ""),
    ({"header": "Via", "matches": "c", "optional": True}, "the header Via does not match 'c', received 'a'"),
    (
        {"json": "up", "equals": "true", "hop": "first"},
        f"the JSON value up is missing, because the body is not JSON{IN_REDIRECT}",
    ),
    ({"https": False}, ""),
    ({"https": True}, "the URL does not use HTTPS"),
]


def test_checks_name_what_differs(prober):
    with serve_site(PAGES) as site:
        for check, detail in CHECKS:
            sample = prober.run("http", url=site.url, checks=[check])
            assert (sample.ok, sample.detail.partition(", after a redirect")[0]) == (not detail, detail), check


def test_redirects_are_followed_unless_expected_or_stored_earlier(prober):
    with serve_site(PAGES) as site:
        assert prober.run("http", url=site.url, method="PUT", body="x").answers == (f"redirected to {site.url}/b",)
        assert prober.run("http", url=site.url, statuses=[302]).ok
        assert prober.run("http", url=site.url, redirects=0).reason == "http_status"
    second = site.requests[1]
    assert (second.method, second.body, second.headers["Cookie"]) == ("GET", b"", "a=1")
    stored = Probe("id", SERIES, create_target("http", {"url": site.url})).as_json()
    del stored["usual_redirects"]
    assert ("redirects" in stored["target"], parse_probe(stored).target.redirects) == (False, 0)


def test_https_check_allows_upgrade_but_no_detour(prober, tmp_path):
    pages = {"/": reply()}
    context = server_context(Authority().leaf(), tmp_path)
    with serve_site(pages, context) as secure, serve_site(redirect(secure.url)) as plain:
        pages["/detour"] = redirect(plain.url)
        urls = (plain.url, f"{secure.url}/detour")
        samples = [prober.run("http", url=url, verify="none", checks=[{"https": True}]) for url in urls]
    assert [each.reason for each in samples] == ["ok", "tls_missing"]


@pytest.mark.parametrize(
    ("days", "text", "is_met"),
    [(10, "certificate > 14d", False), (10, "certificate>48h", True), (100, "certificate > 33%", False)],
)
def test_certificate_of_earlier_hop_counts(prober, tmp_path, days, text, is_met):
    old = server_context(Authority().leaf(begin=timedelta(days=-900), end=timedelta(days=days)), tmp_path)
    new = server_context(Authority().leaf(end=timedelta(days=90)), tmp_path)
    with serve_site(reply(), new) as last, serve_site(redirect(last.url), old) as first:
        summary = summarize(prober.run("http", url=first.url, verify="none", expect=(text,)))
    assert [each.is_met for each in expect.evaluate(summary, expect.parse(text))] == [is_met]


def summarize(*samples):
    summary = Summary(SERIES, time.time(), 0.0)
    for sample in samples:
        summary.add(sample)
    return summary


def test_retry_succeeds_but_counts_as_loss(prober):
    replies = iter([reply(503), reply(), reply(503), reply(500)])
    with serve_site(lambda _: next(replies)) as site:
        saved = prober.run("http", url=site.url, retries=3)
        failed = prober.run("http", url=site.url, retries=1)
    assert (summarize(saved).failed, summarize(saved).loss) == (0, 1.0)
    assert summarize(saved).fault == "succeeded at attempt 2 after: the target returned status 503"
    merged = merge_summaries([summarize(failed), summarize(saved)])[SERIES]
    assert merged.fault == summarize(failed, saved).fault == "the target returned status 500"


def test_expected_refusal_is_not_retried(prober):
    sample = prober.run("tcp", host="127.0.0.1", port=responders.closed_port(), retries=5, expect=("refused",))
    assert (sample.reason, sample.earlier_s) == ("refused", 0)


ENDLESS = r"^(a+)+\1$"
ITEMS = json.dumps({"status": "up", "items": [{"id": 1, "ok": True}] * 35_000})


@pytest.mark.parametrize(
    ("check", "body"),
    [
        ({"not_matches": ".*error.*"}, "<p>fine</p>" * 90_000),
        ({"not_matches": "p.*fine.*error"}, "error" + "<p>fine</p>" * 90_000),
        ({"not_matches": "(a+)+$"}, "a" * 60 + "b"),
        ({"not_matches": r"\s+$"}, " " * 900_000 + "b"),
        ({"json": "items.*.ok", "equals": "true"}, ITEMS),
    ],
    ids=lambda each: str(each)[:40],
)
def test_ordinary_check_works_on_large_body(prober, check, body):
    with serve_site(reply(200, body)) as site:
        assert prober.run("http", url=site.url, checks=[check], timeout_s=60).ok


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({}, "ok"),
        ({"matches": "a"}, "unchecked"),
        ({"matches": "a", "max_bytes": 3 << 20}, "ok"),
        ({"max_bytes": 1 << 20}, "http_too_large"),
    ],
)
def test_only_limit_of_user_fails_large_body(prober, options, reason):
    with serve_site(reply(200, "a" * (2 << 20))) as site:
        assert prober.run("http", url=site.url, timeout_s=60, **options).reason == reason


def test_endless_search_is_unknown_and_next_one_works(prober):
    with serve_site(reply(200, "a" * 60 + "b")) as site:
        sample = prober.run("http", url=site.url, matches=ENDLESS, timeout_s=60)
        assert prober.run("http", url=site.url, matches="b").ok
    assert (sample.reason, "avoid lookarounds" in sample.detail) == ("unchecked", True)
    assert probe_report.evaluate_targets([summarize(sample)], ()) == ()
    metrics = SeriesMetrics(SERIES)
    metrics.add(summarize(Sample()))
    metrics.add(summarize(sample))
    assert (metrics.succeeded, metrics.failing) == (None, 0)


def test_endless_searches_delay_no_other_search(monkeypatch):
    monkeypatch.setattr(search_workers, "MAX_CPU_S", 1000.0)
    resources = ProbeResources()
    samples = []
    for _ in range(20):
        endless = resources.searches.run(Step(expect=ENDLESS), searches.find_line, ENDLESS, b"a" * 60 + b"b")
        resources.loop.spawn_background(endless, Sample(), time.monotonic() + 1000, samples.append)
    with serve_site(reply(200, ITEMS)) as site:
        target = create_target("http", {"url": site.url, "checks": [{"json": "items.*.ok", "matches": "t.*e"}]})
        probe = Probe("id", SERIES, target, 0.5, 60.0)
        Engine(resources, lambda _, sample: samples.append(sample)).run([probe], stop=lambda: len(samples) >= 4)
    resources.close()
    assert {each.reason for each in samples} == {"ok"}


@pytest.mark.parametrize(
    ("typed", "equal", "different"),
    [
        ("1.10", ['"1.10"', "1.1"], ['"1.1"']),
        ("2.0", ['"2.0"', "2", "2.0"], ['"2"']),
        ("'2.0'", ["2.0"], ["true"]),
        ("010", ['"010"'], ["8"]),
        ("no", ['"no"', "false"], ['"false"']),
        ("True", ["true"], ["1"]),
        ("null", ["null"], ["0"]),
        ("12345678901234567890", ["12345678901234567890"], ["12345678901234567891"]),
    ],
)
def test_equals_compares_what_user_typed(prober, tmp_path, typed, equal, different):
    check = f"{{json: v, equals: {typed}}}"
    file = tmp_path / "probes.yaml"
    file.write_text(f"probes: [{{name: a, http: {{url: 'http://a', checks: [{check}]}}}}]")
    checks = probes_file.load(file, ["aks"]).entries[0].target["checks"]
    assert parse_target("http", [f"checks={check}"]) == {"checks": checks}
    for value in (*equal, *different):
        with serve_site(reply(200, f'{{"v": {value}}}')) as site:
            assert prober.run("http", url=site.url, checks=checks).ok == (value in equal), value


@pytest.mark.parametrize(
    ("answer", "options", "reason"),
    [
        (answers(rcode=3), {"rcodes": ["NXDOMAIN"]}, "ok"),
        (answers("A 10.0.0.1"), {"rcodes": ["NXDOMAIN"]}, "dns_answer"),
        (answers(), {"rcodes": ["NOERROR"]}, "name_no_data"),
        (answers(), {"rcodes": ["NODATA"], "checks": [{"not_matches": "."}]}, "ok"),
        (answers("A 10.0.0.1", "A 6.6.6.6"), {"checks": [{"matches": r"^a\. 30 IN A 10\."}]}, "ok"),
        (answers("A 10.0.0.1", "A 6.6.6.6"), {"checks": [{"all_match": r" 10\."}]}, "dns_answer"),
        (answers("A 10.0.0.1"), {"checks": [{"section": "authority", "all_match": "."}]}, "dns_answer"),
    ],
)
def test_dns_codes_and_records(prober, answer, options, reason):
    with server(answer) as port:
        assert prober.run("dns", name="a", server="127.0.0.1", port=port, **options).reason == reason


def test_cookie_header_follows_redirect_only_to_same_host(prober):
    with (
        serve_site(reply()) as last,
        serve_site(redirect(f"http://localhost:{last.port}/")) as second,
        serve_site(redirect(second.url, "Set-Cookie: a=1")) as first,
    ):
        assert prober.run("http", url=first.url, headers=["Cookie: lang=en"]).ok
    assert [site.requests[0].headers["Cookie"] for site in (second, last)] == ["lang=en; a=1", None]
