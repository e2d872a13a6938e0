"""Test ``meshkit probe import`` with Kubernetes objects in the forms that blackbox_exporter's Helm chart renders."""

import base64
import json

import pytest
import yaml

from meshkit.probes.specs import probes_file

CANARY = "zq7x9k2m4qzq7"
URL = "https://shop.example/health"
MODULES = """\
modules:
  web:
    prober: http
    timeout: 5s
"""
JOB = {
    "job_name": "sites",
    "metrics_path": "/probe",
    "params": {"module": ["web"]},
    "static_configs": [{"targets": [URL]}],
    "relabel_configs": [{"source_labels": ["__address__"], "target_label": "__param_target"}],
}
PARAMETERS = {"module": ["web"], "target": [URL], "hostname": ["front.example"]}
TEAM = {"targetLabel": "team", "replacement": "shop", "action": "replace"}
ENDPOINT = {
    "port": "http",
    "scheme": "http",
    "path": "/probe",
    "interval": "20s",
    "scrapeTimeout": "3s",
    "honorTimestamps": True,
    "params": PARAMETERS,
    "metricRelabelings": [{"sourceLabels": ["instance"], "targetLabel": "instance", "replacement": URL}, TEAM],
}
GOOGLE_ENDPOINT = {
    "port": "http",
    "path": "/probe",
    "interval": "20s",
    "timeout": "3s",
    "params": PARAMETERS,
    "metricRelabeling": [{"targetLabel": "target", "replacement": URL}, TEAM],
}
PROBE = {
    "prober": {"url": "exporter:9115"},
    "module": "web",
    "interval": "20s",
    "scrapeTimeout": "3s",
    "params": [{"name": "hostname", "values": ["front.example"]}],
    "targets": {"staticConfig": {"static": [URL]}},
    "metricRelabelings": [TEAM],
}
SCRAPE_CONFIG = {
    "metricsPath": "/probe",
    "scrapeInterval": "20s",
    "scrapeTimeout": "3s",
    "params": {"module": ["web"], "hostname": ["front.example"]},
    "staticConfigs": [{"targets": [URL], "labels": {"team": "shop"}}],
    "relabelings": [{"sourceLabels": ["__address__"], "targetLabel": "__param_target"}],
}


def create(kind, **content):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": "exporter"}, **content}


def monitor(**changes):
    return create("ServiceMonitor", spec={"endpoints": [ENDPOINT | changes]})


CONFIG = create("ConfigMap", data={"blackbox.yaml": MODULES})
POD = {"containers": [{"image": "prometheus/blackbox-exporter"}]}
OTHERS = [
    create("ServiceAccount"),
    create("Service", spec={"ports": [{"port": 9115}]}),
    create("Deployment", spec={"template": {"spec": POD}}),
    create("Secret", stringData={"web-config.yaml": f"basic_auth_users: {{a: {CANARY}}}"}),
    create("ConfigMap", data={"snmp.yml": "modules: {if_mib: {walk: [1.3]}}", "run.sh": "{{ ["}),
    create("ServiceMonitor", spec={"endpoints": [{"port": "http", "path": "/metrics"}]}),
]


@pytest.fixture
def run(meshkit, tmp_path):
    def run_import(*files):
        paths = [tmp_path / f"{number}.yaml" for number in range(len(files))]
        for path, documents in zip(paths, files, strict=True):
            path.write_text(yaml.safe_dump_all(documents))
        result = meshkit("probe", "import", *map(str, paths))
        assert CANARY not in result.out + result.err
        (tmp_path / "probes.yaml").write_text(result.out)
        return result, probes_file.load(tmp_path / "probes.yaml", ["aks"]).entries if result.out else ()

    return run_import


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("ServiceMonitor", {"endpoints": [ENDPOINT]}),
        ("PodMonitor", {"podMetricsEndpoints": [ENDPOINT]}),
        ("PodMonitoring", {"endpoints": [GOOGLE_ENDPOINT]}),
        ("Probe", PROBE),
        ("ScrapeConfig", SCRAPE_CONFIG),
    ],
)
def test_each_kind_gives_same_entry(run, kind, spec):
    result, (entry,) = run([*OTHERS, CONFIG, create(kind, spec=spec)])
    assert (result.code, result.err) == (0, "imported 1 target\n")
    assert (entry.target["url"], entry.target["headers"]) == (URL, ["Host: front.example"])
    assert (entry.every_s, entry.timeout_s) == (20, 2.5)
    assert {name: value for name, value in entry.labels.items() if name != "target_job"} == {"team": "shop"}


@pytest.mark.parametrize(
    "config",
    [
        create("Secret", stringData={"blackbox.yaml": MODULES}),
        create("Secret", data={"config": base64.b64encode(MODULES.encode()).decode()}),
        create("ConfigMap", data={"config.json": json.dumps(yaml.safe_load(MODULES))}),
        create("List", items=[CONFIG]),
    ],
)
def test_modules_come_from_config_map_or_secret(run, config):
    result, entries = run([config], [monitor()], OTHERS)
    assert (result.code, len(entries)) == (0, 1)


@pytest.mark.parametrize("content", [{"scrape_configs": [JOB]}, [JOB]])
def test_jobs_come_from_secret(run, content):
    result, (entry,) = run([CONFIG, create("Secret", stringData={"jobs.yaml": yaml.safe_dump(content)})])
    assert (result.code, entry.target["url"]) == (0, URL)


FROM_POD = {"sourceLabels": ["__meta_kubernetes_pod_name"]}


@pytest.mark.parametrize(
    ("other", "code", "text"),
    [
        (monitor(relabelings=[FROM_POD | {"action": "keep", "regex": "a"}]), 0, "imported 2 targets"),
        (monitor(relabelings=[FROM_POD | {"targetLabel": "a"}]), 0, "needs the labels of the exporter's pod"),
        (monitor(relabelings=[FROM_POD | {"targetLabel": "__param_target"}]), 1, "doesn't discover targets"),
        (monitor(metricRelabelings=[{"sourceLabels": ["__name__"], "targetLabel": "a"}]), 1, "have other names"),
        (monitor(intervall="5s"), 1, "did you mean interval?"),
        (monitor(path=None), 1, "lacks path: /probe"),
        (create("VMProbe"), 1, "expected one of Probe"),
        (create("PrometheusRule"), 0, "the alerts are not imported"),
        (create("DaemonSet", spec={"template": {"spec": POD | {"hostAliases": [{}]}}}), 0, "resolve names without"),
        (
            create("Secret", stringData={"b.yaml": f"{MODULES}  a: [{CANARY}"}),
            1,
            "not imported: b.yaml:6: invalid YAML",
        ),
        (create("ConfigMap", data={"b.yaml": MODULES}), 1, "blackbox.yaml:2 has a module with the same name"),
    ],
)
def test_what_import_leaves_out_is_reported(run, other, code, text):
    result, _ = run([CONFIG, monitor(), other])
    assert (result.code, text in result.err) == (code, True), result.err


def test_byte_order_marks_change_nothing(meshkit, tmp_path):
    marked = create("ConfigMap", data={"blackbox.yaml": f"\ufeff{MODULES}"})
    (tmp_path / "clean.yaml").write_text(yaml.safe_dump_all([CONFIG, monitor()]))
    (tmp_path / "joined.yaml").write_text("---\n".join(f"\ufeff{yaml.safe_dump(each)}" for each in (marked, monitor())))
    clean, joined = (meshkit("probe", "import", str(tmp_path / name)).out for name in ("clean.yaml", "joined.yaml"))
    assert URL in clean == joined


def test_secret_without_base64_is_named(run):
    result, _ = run([create("Secret", data={"blackbox.yaml": MODULES}), monitor()])
    assert "data.blackbox.yaml: not imported: expected Base64" in result.err
