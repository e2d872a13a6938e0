"""Test checks of HTTP responses and DNS records, also across redirects and with retries."""

import time
from datetime import timedelta

import pytest

from meshkit.probes.engine import Engine
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.summary import Summary, merge_summaries
from meshkit.probes.probe import Probe, create_target, parse_probe
from meshkit.probes.sample import Sample
from meshkit.probes.transport import search_workers, searches
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_dns import answers, server
from probes.once import SERIES
from probes.sites import redirect, reply, serve_site

DOCUMENT = '{"up": true, "n": 5.0, "a.b": "grün", "parts": [{"state": "up", "x": 1}, {"state": "down"}], "none": []}'
PAGES = {"/": reply(302, "oops", "Location: /b", "Set-Cookie: a=1"), "/b": reply(200, DOCUMENT, "Via: a", "Via: b")}
CHECKS = [
    ({"matches": "grün", "not_matches": "error"}, ""),
    ({"matches": "oops"}, "the body does not match 'oops'"),
    ({"not_matches": "oops"}, "the body matches 'oops'"),
    ({"not_matches": "oops", "hop": "last"}, ""),
    ({"header": "Set-Cookie", "not_matches": ""}, "the header Set-Cookie matches ''"),
    ({"header": "location", "equals": "/b", "hop": "first"}, ""),
    ({"header": "via", "matches": "b"}, ""),
    ({"header": "via", "matches": "b", "hop": "all"}, "the header via is missing"),
    ({"header": "via", "all_match": "a"}, "the header via does not match 'a', received 'b'"),
    ({"json": "up", "equals": "true"}, ""),
    ({"json": "n", "equals": "5", "above": 0, "below": 5.5}, ""),
    ({"json": "n", "below": 0}, "the JSON value n is not below 0, received '5'"),
    ({"json": "/a.b", "above": 0}, "the JSON value /a.b is not above 0, received 'grün'"),
    ({"json": "parts.0.state", "equals": "up"}, ""),
    ({"json": "parts.*.state", "equals": "up"}, "the JSON value parts.*.state is not 'up', received 'down'"),
    ({"json": "parts.*.x", "equals": "1"}, "the JSON value parts.*.x is missing"),
    ({"json": "none.*", "not_matches": "down"}, "the JSON value none.* is missing"),
    ({"json": "up", "equals": "true", "hop": "first"}, "the JSON value up is missing, because the body is not JSON"),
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


@pytest.mark.parametrize(("pattern", "body"), [("(a+)+$", "a" * 60 + "b"), (r"\s+$", " " * 900_000 + "b")], ids=len)
def test_endless_search_fails_and_next_one_works(prober, pattern, body):
    with serve_site(reply(200, body)) as site:
        assert "simplify the expression" in prober.run("http", url=site.url, matches=pattern).detail
        assert prober.run("http", url=site.url, matches="b").ok


def test_endless_search_delays_no_other_search(monkeypatch):
    monkeypatch.setattr(search_workers, "MAX_CPU_S", 1000.0)
    monkeypatch.setattr(search_workers, "QUICK_S", 0.05)
    resources = ProbeResources()
    samples = []
    endless = resources.searches.run(1, "http_body", searches.find_line, "(a+)+$", b"a" * 60 + b"b")
    resources.loop.spawn_background(endless, Sample(), time.monotonic() + 1000, samples.append)
    with serve_site(reply(200, "b")) as site:
        probe = Probe("id", SERIES, create_target("http", {"url": site.url, "matches": "b"}), 0.1, 60.0)
        Engine(resources, lambda _, sample: samples.append(sample)).run([probe], stop=lambda: len(samples) >= 6)
    resources.close()
    assert {each.reason for each in samples} == {"ok"}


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
