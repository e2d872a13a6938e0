"""Find the files and the targets of blackbox_exporter in Kubernetes objects, such as the output of its Helm chart.

A ConfigMap or a Secret can contain blackbox.yml or prometheus.yml. A Probe or a ScrapeConfig lists targets. A monitor
scrapes the exporter's pods, and has one target in the parameters of each endpoint. Most other objects only run the
exporter, so the import needs nothing from them.
"""

from __future__ import annotations

import base64
import codecs
import re
from collections.abc import Callable, Iterator, Sequence

from meshkit.probes.blackbox import scrape_targets
from meshkit.probes.blackbox.blackbox_files import Section
from meshkit.probes.blackbox.relabeling import Labels, Rule, read_metric_rules, read_rules
from meshkit.probes.blackbox.scrape_targets import (
    INTERVAL,
    NOT_DISCOVERED,
    PARAMETER,
    PATH,
    TARGET,
    TIMEOUT,
    Scrape,
    Target,
)

OPERATOR_INTERVAL = "30s"
OF_EXPORTER = frozenset({"__address__", "job", "namespace", "service", "pod", "container", "endpoint"})
"""The labels in which the operator describes the scraped pod, in addition to those with the prefix ``__meta_``."""

_MODULES = re.compile(rb"""(?:^|[{,]) *["']?modules["']?:""", re.MULTILINE)
_JOBS = re.compile(rb"""(?:^|[{,])[- ]*["']?(?:scrape_configs|job_name)["']?:""", re.MULTILINE)


def is_object(root: Section) -> bool:
    """Return whether a document is a Kubernetes object."""
    return root.is_mapping and bool(root["kind"]) and bool(root["apiVersion"] or root["metadata"] or root["spec"])


def list_files(root: Section) -> Iterator[Section]:
    """Yield the documents of blackbox_exporter and Prometheus that a ConfigMap or a Secret contains."""
    kind = root["kind"].get_text()
    if kind not in ("ConfigMap", "Secret"):
        return
    for key in ("data", "stringData"):
        for name, value in root[key].list_pairs():
            content = _decode(value) if (kind, key) == ("Secret", "data") else value.get_bytes()
            content = content.removeprefix(codecs.BOM_UTF8)
            if (b"prober" in content and _MODULES.search(content)) or _JOBS.search(content):
                yield from value.read_content(name, content)


def _decode(value: Section) -> bytes:
    try:
        return base64.b64decode(b"".join(value.get_bytes().split()), validate=True)
    except ValueError:
        value.omit("not imported: expected Base64")
        return b""


def list_targets(root: Section) -> Iterator[Target]:
    """Yield the targets of an object. Report what else in it affects probes."""
    kind = root["kind"].get_text()
    if kind in READERS:
        yield from READERS[kind](root)
    elif re.search("Prob|Scrape|Monitor", kind):
        root["kind"].omit(f"not imported: expected one of {', '.join(READERS)}")
    elif kind == "PrometheusRule":
        root["kind"].note("the alerts are not imported, because some of meshkit's metrics have other names")
    elif kind in ("Deployment", "DaemonSet"):
        _note_name_resolution(root["spec"]["template"]["spec"])


def _note_name_resolution(pod: Section) -> None:
    if any("blackbox" in each["image"].get_text() for each in pod["containers"].list_items()):
        for each in filter(None, (pod["hostAliases"], pod["dnsConfig"])):
            each.note("meshkit's pods resolve names without this setting")


def _read_times(section: Section, interval: str = "interval", timeout: str = "scrapeTimeout") -> Labels:
    if not section[interval]:
        text = f"the interval is the operator's default of {OPERATOR_INTERVAL}; your Prometheus may set another one"
        section.note(text)
    return {INTERVAL: section[interval].get_text() or OPERATOR_INTERVAL, TIMEOUT: section[timeout].get_text()}


def _name_job(root: Section, prefix: str) -> str:
    metadata = root["metadata"]
    namespace = metadata["namespace"].get_text() or "default"
    return root["spec"]["jobName"].get_text() or f"{prefix}/{namespace}/{metadata['name'].get_text()}"


def _list_of_probe(probe: Section) -> Iterator[Target]:
    """Yield the targets of a Probe, with the labels that the operator gives them."""
    spec = probe["spec"]
    static = spec["targets"]["staticConfig"]
    labels = {
        "job": _name_job(probe, "probe"),
        "namespace": probe["metadata"]["namespace"].get_text(),
        **_read_times(spec),
        **{
            PARAMETER + each["name"].get_text(): texts[0]
            for each in spec["params"].list_items()
            if (texts := each["values"].list_texts())
        },
        **({f"{PARAMETER}module": spec["module"].get_text()} if spec["module"] else {}),
        **scrape_targets.read_labels(static["labels"]),
    }
    if ingress := spec["targets"]["ingress"]:
        ingress.omit(NOT_DISCOVERED)
    elif not static["static"]:
        spec["targets"].omit("not imported: expected staticConfig with the list static")
    scrape = Scrape(labels, read_rules(static["relabelingConfigs"]), read_metric_rules(spec["metricRelabelings"]))
    for each in static["static"].list_items():
        own = {TARGET: each.get_text(), "instance": each.get_text(), "__address__": spec["prober"]["url"].get_text()}
        yield from scrape.create_target(each, own)
    static.omit_unread()
    spec.ignore("prober")
    scrape_targets.omit_misspelled(spec)


def _list_of_scrape_config(root: Section) -> Iterator[Target]:
    spec = root["spec"]
    labels = {"job": _name_job(root, "scrapeConfig"), **scrape_targets.read_parameters(spec)}
    if not scrape_targets.is_for_blackbox(spec, labels, path="metricsPath", rules="relabelings"):
        return
    labels |= _read_times(spec, interval="scrapeInterval") | {PATH: spec["metricsPath"].get_text()}
    scrape = Scrape(labels, read_rules(spec["relabelings"]), read_metric_rules(spec["metricRelabelings"]))
    for key in spec.list_keys():
        if key.endswith("SDConfigs"):
            spec[key].omit(NOT_DISCOVERED)
    yield from scrape.list_groups(spec["staticConfigs"].list_items())
    scrape_targets.omit_unknown_parameters(spec)
    scrape_targets.omit_misspelled(spec)


def _list_of_monitor(root: Section) -> Iterator[Target]:
    """Yield the targets of a monitor of the Prometheus Operator, or of Google's managed Prometheus."""
    for endpoint in (root["spec"]["endpoints"] or root["spec"]["podMetricsEndpoints"]).list_items():
        labels = scrape_targets.read_parameters(endpoint)
        if scrape_targets.is_for_blackbox(endpoint, labels, path="path", rules="relabelings"):
            yield from _list_of_endpoint(endpoint, labels)


def _list_of_endpoint(endpoint: Section, labels: Labels) -> Iterator[Target]:
    rules = read_rules(endpoint["relabelings"])
    metric_rules = read_metric_rules(endpoint["metricRelabelings"] or endpoint["metricRelabeling"])
    discovered = _find_discovered([*rules, *metric_rules])
    if any(rule.target.startswith(PARAMETER) for rule in discovered):
        endpoint.omit(NOT_DISCOVERED)
        return
    for rule in discovered:
        rule.section.note("the rule is not imported, because it needs the labels of the exporter's pod")
    scrape = Scrape(
        labels | _read_times(endpoint, timeout="timeout" if endpoint["timeout"] else "scrapeTimeout"),
        [rule for rule in rules if rule not in discovered],
        [rule for rule in metric_rules if rule not in discovered],
    )
    yield from scrape.create_target(endpoint, {})
    endpoint.ignore("port", "portNumber", "targetPort", "filterRunning", "noProxy")
    scrape_targets.omit_unknown_parameters(endpoint)
    scrape_targets.omit_misspelled(endpoint)


def _find_discovered(rules: Sequence[Rule]) -> set[Rule]:
    """Return the rules that depend on what Prometheus discovers in the cluster."""
    unknown = set(OF_EXPORTER)
    found = set()
    for rule in rules:
        if any(name in unknown or name.startswith("__meta_") for name in rule.sources):
            found.add(rule)
            unknown.add(rule.target)
        else:
            unknown.discard(rule.target)
    return found


READERS: dict[str, Callable[[Section], Iterator[Target]]] = {
    "Probe": _list_of_probe,
    "ScrapeConfig": _list_of_scrape_config,
    **dict.fromkeys(("ServiceMonitor", "PodMonitor", "PodMonitoring", "ClusterPodMonitoring"), _list_of_monitor),
}
