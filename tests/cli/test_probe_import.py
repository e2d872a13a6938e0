"""Test ``meshkit probe import``. integration/probes/test_blackbox_import.py compares the verdicts."""

import json
import random
import subprocess
import time
from pathlib import Path

import pytest
import yaml

from linux_only import require_programs
from meshkit.probes.blackbox import blackbox_files, relabeling
from meshkit.probes.specs import probes_file

CANARY = "zq7x9k2m4qzq7"
MODULES = """\
modules:
  http_2xx:
    prober: http
    timeout: 5s
    http:
      valid_status_codes: [200, 302]
      headers: {X-Version: 1.10}
  tls: {prober: tcp, tcp: {tls: true}}
  ping: {prober: icmp, icmp: {ttl: 5}}
  health: {prober: grpc, grpc: {tls: true}}
"""
JOB = """\
global: {scrape_interval: 15s}
scrape_configs:
  - {job_name: nodes, static_configs: [{targets: ["node:9100"]}]}
  - job_name: sites
    metrics_path: /probe
    relabel_configs:
      - {source_labels: [__address__], target_label: __param_target}
      - {source_labels: [__param_target], target_label: instance}
"""
PROBE = """\
kind: Probe
metadata: {name: mail, namespace: shop}
spec:
  module: tls
  interval: 1m
  scrapeTimeout: 4s
  targets:
    staticConfig:
      static: ["mail.example:465"]
      labels: {team: mail}
      relabelingConfigs: [{sourceLabels: [team], targetLabel: owner, replacement: "${1}-on-call"}]
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def list_targets(*targets, **labels):
    return f"    static_configs: {json.dumps([{'targets': targets, 'labels': labels}])}\n"


def run(meshkit, job, *more, modules=MODULES):
    """Return the command's result, and the entries of the printed file by name."""
    Path("blackbox.yml").write_text(modules)
    Path("prometheus.yml").write_text(JOB + job)
    result = meshkit("probe", "import", "blackbox.yml", "prometheus.yml", *more)
    Path("probes.yaml").write_text(result.out)
    return result, {each.name: each for each in probes_file.load("probes.yaml", ["aks"]).entries} if result.out else {}


def test_targets_keep_their_times_and_labels(meshkit):
    Path("probe.yaml").write_text(yaml.safe_dump({"kind": "List", "items": [yaml.safe_load(PROBE)]}))
    groups = [{"targets": ["a.example"], "labels": {"__param_module": name}} for name in ("ping", "health")]
    Path("more.json").write_text(json.dumps(groups))
    job = list_targets("shop.example/health", tier="1") + "    file_sd_configs: [{files: ['*.json']}]\n"
    result, entries = run(meshkit, job, "probe.yaml")
    assert (result.code, list(entries)) == (
        0,
        ["shop-example-health", "a-example", "a-example-443", "mail-example-465"],
    )
    shop, ping, _, mail = entries.values()
    assert (shop.every_s, shop.timeout_s, shop.labels) == (15, 5, {"target_job": "sites", "tier": "1"})
    assert (shop.target["headers"], shop.target["redirects"]) == (["X-Version: 1.10"], 10)
    assert (ping.timeout_s, ping.target) == (9.5, {"host": "a.example", "ttl": 5})
    assert (mail.kind, mail.every_s, mail.timeout_s) == ("tls", 60, 3.5)
    assert (mail.labels["owner"], mail.labels["target_namespace"]) == ("mail-on-call", "shop")


@pytest.mark.parametrize(
    ("option", "job", "text"),
    [
        ("fail_if_body_json_matches_cel: a", "", "blackbox.yml:8: modules.http_2xx.http.fail_if_body_json_matches_cel"),
        ("methd: POST", "", "blackbox.yml:8: modules.http_2xx.http.methd: not imported: unknown key, did you mean"),
        ("fail_if_ssl: maybe", "", "expected true or false"),
        ("tls_config: [a]", "", "expected a mapping"),
        (r"fail_if_body_matches_regexp: ['\pL']", "", r"meshkit's expressions lack \p"),
        ("headers: {A: b}", "", "blackbox.yml:7: modules.http_2xx.http.headers: not imported: line 8 has the same key"),
        (f"basic_auth: {{username: a, password: a,{CANARY}}}", "", "an unknown key without a value"),
        (f"bearer_token: !{CANARY}", "", "the value starts with !"),
        ("bearer_token: ${TOKEN}", "", "looks like a placeholder"),
        ("", "params: {modul: [tls]}", "did you mean module?"),
        ("", f"static_configs: [{{targets: ['https://a:{CANARY}#@b']}}]", "port is invalid"),
        ("", "kubernetes_sd_configs: [{role: service}]", "prometheus.yml:10: scrape_configs.1.kubernetes_sd_configs"),
        ("", "file_sd_configs: [{files: [gone.yml]}]", "no such file on this machine"),
        ("", "metric_relabel_configs: [{action: drop}]", "metrics have other names"),
        ("", "scrape_intervall: 5s", "did you mean scrape_interval?"),
        ("", "scrape_interval: 7m", "the interval is lowered to 299s"),
        ("", "params: {module: [http_2x]}", "did you mean http_2xx?"),
        ("", "params: {module: [tls]}", "prometheus.yml:9: scrape_configs.1.static_configs.0.targets.0: not imported"),
    ],
)
def test_omission_has_file_and_line(meshkit, option, job, text):
    modules = MODULES.replace("  tls:", f"      {option}\n  tls:")
    result, _ = run(meshkit, f"{list_targets('shop.example')}    {job}\n", "--quiet", modules=modules)
    assert (result.code, text in result.err, CANARY in result.err) == (1, True, False), result.err
    assert not result.out or "This file is incomplete" in result.out


def test_credentials_become_references_and_private_files(meshkit):
    options = f"      bearer_token: {CANARY}\n      tls_config: {{ca_file: /etc/ca.pem}}\n  tls:"
    modules = MODULES.replace("  tls:", options).replace("  ping:", "  plain: {prober: http}\n  ping:")
    urls = (
        f"https://a.example/?key={CANARY}1",
        f"https://b.example/bot1:{CANARY}2/getMe",
        f"http://u:{CANARY}3@c.example",
    )
    groups = [{"targets": ["d.example"]}, {"targets": urls, "labels": {"__param_module": "plain"}}]
    job = f"    static_configs: {json.dumps(groups)}\n"
    result, _ = run(meshkit, job, modules=modules)
    assert "blackbox.yml:8: the credential is now key http_2xx.bearer_token" in result.err

    result, entries = run(meshkit, job, "--secrets", "saved", modules=modules)
    assert (result.code, CANARY in result.out + result.err) == (0, False)
    assert entries["a-example"].target["url"] == "https://a.example/?${secret}"
    saved = {each.name: (each.read_text(), each.stat().st_mode & 0o777) for each in Path("saved").iterdir()}
    assert saved == {
        "http_2xx.bearer_token": (CANARY, 0o600),
        "a.example": (f"key={CANARY}1", 0o600),
        "b.example": (f"bot1:{CANARY}2/getMe", 0o600),
        "c.example": (f"{CANARY}3", 0o600),
    }
    assert (
        "--from-file=http_2xx.bearer_token=saved/http_2xx.bearer_token --from-file=http_2xx.ca=/etc/ca.pem"
        in result.err
    )
    changed, _ = run(meshkit, job, "--secrets", "saved", modules=modules.replace(CANARY, "other"))
    assert (changed.code, Path("saved/http_2xx.bearer_token").read_text()) == (2, CANARY)
    assert CANARY not in meshkit("probe", "import", "blackbox.yml", "prometheus.yml", "-o", "json").out


@pytest.mark.parametrize(
    "module",
    [
        f"{{prober: http, http: {{basic_auth: {{username: {CANARY}}}}}}}",
        f"{{prober: http, http: {{oauth2: {{client_id: a, client_secret: b, token_url: 'http://a/?key={CANARY}'}}}}}}",
        f"{{prober: http, http: {{proxy_url: 'http://{CANARY}@proxy:3128', headers: {{X-Pass: {CANARY}}}}}}}",
        f"{{prober: tcp, tcp: {{query_response: [{{send: AUTH LOGIN}}, {{expect: ^334}}, {{send: {CANARY}}}]}}}}",
    ],
)
def test_credential_in_unusual_place_becomes_reference(meshkit, module):
    result, entries = run(meshkit, list_targets("a.example:25"), modules=f"modules: {{http_2xx: {module}}}")
    assert (result.code, len(entries), CANARY in result.out + result.err) == (0, 1, False), result.err


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [("scrape_interval", "scrape_intervall", "did you mean"), ("metrics_path", "metric_path", "lacks metrics_path")],
)
def test_misspelled_key_of_prometheus_is_reported(meshkit, old, new, text):
    Path("blackbox.yml").write_text(MODULES)
    Path("prometheus.yml").write_text(JOB.replace(old, new) + list_targets("a.example"))
    Path("probe.yaml").write_text(PROBE.replace("scrapeTimeout", "scrape_timeout"))
    result = meshkit("probe", "import", "blackbox.yml", "prometheus.yml", "probe.yaml")
    assert (result.code, text in result.err, "did you mean scrapeTimeout?" in result.err) == (1, True, True)


@pytest.mark.parametrize(
    ("content", "text"),
    [("", "expected a blackbox.yml"), ("[", "invalid YAML"), (MODULES, "no targets"), (JOB, "no modules")],
)
def test_unusable_files_are_refused(meshkit, content, text):
    Path("a.yml").write_text(content)
    result = meshkit("probe", "import", "a.yml")
    assert (result.code, result.out, text in result.err) == (2, "", True)


def test_many_targets_share_their_module_and_get_unique_names(meshkit):
    urls = [f"https://a-very-long-name-of-a-host.of-a-team.example/{number // 2}" for number in range(2000)]
    result, entries = run(meshkit, list_targets(*urls))
    assert (result.code, result.out.count("X-Version")) == (0, 1)
    assert [each.target["url"] for each in entries.values()] == urls


CHOICES = [r"([a-z0-9]+[.-]?)+:?(1?)", "(.*?)(-|;|1)+(.*)", "(?:(x)|(H)|.)*", "(.*)*", "(.?)+", "(.{1,3}?)(.{2,})"]
"""Expressions whose groups depend on the order in which a matcher tries its choices."""


def create_rule(rng):
    names = ["a", "b", "c", "__address__"]
    action = rng.choice(
        ["replace"] * 4 + ["lowercase", "uppercase", "hashmod", "labelmap", "labeldrop", "keep", "drop"]
    )
    rule = {"action": action, "source_labels": rng.sample(names, rng.randint(1, 2)), "target_label": rng.choice("abc")}
    if action.startswith("label"):
        return {"action": action, "regex": "(a|c)"} | ({"replacement": "x_$1"} if action == "labelmap" else {})
    if action == "replace":
        rule["replacement"] = rng.choice(["$1", "${1}x", "$1x", "$n-$2", "$$", ""])
    if action in ("replace", "keep", "drop"):
        rule["regex"] = rng.choice(["(.*)", r"(?P<n>\w+)\W(.*)", "(?i)h.*|x", "(.+);(.*)", ".*1.*", *CHOICES])
    return rule | ({"modulus": 7} if action == "hashmod" else {})


@pytest.mark.parametrize("seed", range(12))
def test_relabeling_equals_that_of_prometheus(seed):
    rng = random.Random(seed)
    compare_with_prometheus([create_rule(rng) for _ in range(4)], rng)


@pytest.mark.parametrize("regex", CHOICES)
def test_groups_equal_those_of_prometheus(regex):
    rules = [
        {"source_labels": [name], "target_label": name, "regex": regex, "replacement": "<$1|$2>"} for name in "abc"
    ]
    compare_with_prometheus(rules, random.Random(0))


def compare_with_prometheus(rules, rng):
    require_programs("promtool")
    values = ["x-1", "Hb", "h;1", "", "x"]
    groups = [
        {"targets": [f"Host{n}.example:1"], "labels": {key: rng.choice(values) for key in "abc"}} for n in range(9)
    ]
    job = {"job_name": "job", "static_configs": groups, "relabel_configs": rules}
    Path("prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    command = ["promtool", "check", "service-discovery", "--timeout=1s", "prometheus.yml", "job"]
    found = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)
    (root,) = blackbox_files.read_documents("prometheus.yml", blackbox_files.Remarks())
    own = relabeling.read_rules(root["scrape_configs"].list_items()[0]["relabel_configs"])
    assert len(found) == len(groups)
    found.sort(key=lambda each: each["discoveredLabels"]["__address__"])
    for group, each in zip(groups, found, strict=True):
        given = group["labels"] | {"__address__": group["targets"][0]}  # promtool 2.42 changes its discoveredLabels
        labels = relabeling.apply_rules(own, {name: value for name, value in given.items() if value})
        expected = {name: value for name, value in (each["labels"] or {}).items() if name[-2:] in ("_a", "_c", *"abc")}
        assert (labels or {}) == expected | ({"__address__": given["__address__"]} if each["labels"] else {})


def list_rules(*rules):
    return "".join(f"      - {json.dumps(rule)}\n" for rule in rules)


@pytest.mark.parametrize("regex", ["([a-z0-9]+[.-]?)+:443", "(a|aa|a?)*:443", ".*" * 30 + ":443"])
def test_nested_repetition_takes_linear_time(meshkit, regex):
    rule = {"source_labels": ["__address__"], "regex": regex, "action": "drop"}
    _, entries = run(meshkit, list_rules(rule) + list_targets("a" * 50 + ":8443", "a" * 50 + ":443"))
    assert [each.target["url"] for each in entries.values()] == [f"http://{'a' * 50}:8443"]


DOUBLE = {"source_labels": ["job", "job"], "target_label": "job"}


@pytest.mark.parametrize(
    ("rules", "text"),
    [
        ([DOUBLE] * 40, "more than 65,536 characters"),
        ([{"source_labels": ["job"], "target_label": "job", "replacement": "$1" * 9000}] * 3, "65,536 characters"),
        ([{"action": "labelmap", "replacement": f"x{number}$1"} for number in range(40)], "more than 1,000 labels"),
        ([DOUBLE] * 10 + [DOUBLE | {"regex": ".*" * 300 + "!"}], "more than 200,000 steps"),
    ],
)
def test_costly_rule_is_refused_with_its_place(meshkit, rules, text):
    result, _ = run(meshkit, list_rules(*rules) + list_targets("a.example"))
    assert (result.code, text in result.err, "scrape_configs.1.relabel_configs." in result.err) == (2, True, True)


def test_expression_that_go_lacks_is_reported(meshkit):
    result, _ = run(meshkit, list_rules(DOUBLE | {"regex": "(?=a)(a+)+b"}) + list_targets("a.example"))
    assert (result.code, "has a lookaround" in result.err) == (1, True)


def test_many_unknown_modules_give_short_error(meshkit):
    modules = json.dumps({"modules": {f"known_module_{number}": {"prober": "http"} for number in range(2000)}})
    groups = [{"targets": ["a"], "labels": {"__param_module": f"other_module_{number}"}} for number in range(2000)]
    began = time.process_time()
    result, _ = run(meshkit, f"    static_configs: {json.dumps(groups)}\n", modules=modules)
    assert (result.code, "did you mean known_module_0?" in result.err, len(result.err) < 5000) == (1, True, True)
    assert time.process_time() - began < 20  # comparing each name with each module takes minutes
