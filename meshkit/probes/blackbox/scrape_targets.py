"""Find the targets of blackbox_exporter in prometheus.yml, and in the objects of the kind Probe.

The exporter's own file has no targets. Prometheus passes the address and the module as parameters of a scrape, and
rules for relabeling usually set them. So an import applies these rules as Prometheus would.
"""

from __future__ import annotations

import glob
import hashlib
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from meshkit.base.config.wording import describe_unknown
from meshkit.probes.blackbox import go_patterns
from meshkit.probes.blackbox.blackbox_files import Section, parse_duration
from meshkit.probes.mechanisms.pattern_checks import compile_pattern

SETTERS = ("replace", "lowercase", "uppercase", "hashmod")
FILTERS = ("keep", "drop", "keepequal", "dropequal")
ACTIONS = (*SETTERS, *FILTERS, "labelmap", "labeldrop", "labelkeep")

Labels = dict[str, str]


@dataclass(frozen=True)
class Rule:
    """An entry of ``relabel_configs``."""

    action: str
    sources: list[str]
    separator: str
    pattern: re.Pattern[str]
    target: str
    replacement: str
    modulus: int

    def accepts(self, labels: Labels) -> bool:
        """Return whether a filter keeps a target."""
        value = self._join(labels)
        is_met = value == labels.get(self.target, "") if "equal" in self.action else bool(self.pattern.fullmatch(value))
        return is_met == self.action.startswith("keep")

    def change(self, labels: Labels) -> Labels:
        """Return the labels after an action that isn't a filter."""
        if self.action in SETTERS:
            return labels | self._create_label(self._join(labels))
        matches = {name: found for name in labels if (found := self.pattern.fullmatch(name))}
        if self.action == "labelmap":
            return labels | {self._expand(self.replacement, found): labels[name] for name, found in matches.items()}
        return {name: value for name, value in labels.items() if (name in matches) == (self.action == "labelkeep")}

    def _create_label(self, value: str) -> Labels:
        if self.action == "hashmod":
            digest = hashlib.md5(value.encode(), usedforsecurity=False).digest()
            return {self.target: str(int.from_bytes(digest[8:], "big") % self.modulus)}
        if self.action != "replace":
            return {self.target: value.lower() if self.action == "lowercase" else value.upper()}
        found = self.pattern.fullmatch(value)
        return {self._expand(self.target, found): self._expand(self.replacement, found)} if found else {}

    def _join(self, labels: Labels) -> str:
        return self.separator.join(labels.get(name, "") for name in self.sources)

    def _expand(self, template: str, found: re.Match[str]) -> str:
        return go_patterns.expand(template, self.pattern, lambda number: found[number] or "")


def read_rules(section: Section) -> list[Rule]:
    """Return the rules of Prometheus or of its operator, which spells two keys differently."""
    rules = []
    for each in section.list_items():
        action = each["action"].get_text("replace").lower()
        pattern = go_patterns.read(each["regex"]) if each["regex"].get_text("(.*)") != "(.*)" else "(.*)"
        rule = Rule(
            action=action,
            sources=(each["source_labels"] or each["sourceLabels"]).list_texts(),
            separator=each["separator"].get_text(";"),
            pattern=compile_pattern("regex", pattern or ""),
            target=(each["target_label"] or each["targetLabel"]).get_text(),
            replacement=each["replacement"].get_text("$1"),
            modulus=each["modulus"].get_number() or 1,
        )
        each.omit_unread()
        if action not in ACTIONS:
            each["action"].omit(f"the rule is not imported: expected one of {', '.join(ACTIONS)}")
        elif pattern is not None:
            rules.append(rule)
    return rules


def apply_rules(rules: Iterable[Rule], labels: Labels) -> Labels | None:
    """Return the labels after all rules, or None if a rule drops the target. An empty value removes a label."""
    for rule in rules:
        if rule.action not in FILTERS:
            labels = {name: value for name, value in rule.change(labels).items() if value}
        elif not rule.accepts(labels):
            return None
    return labels


INTERVAL = "__scrape_interval__"
TIMEOUT = "__scrape_timeout__"
PATH = "__metrics_path__"
TARGET = "__param_target"
PARAMETER = "__param_"
PARAMETERS = ("module", "target", "hostname")

USUAL_MODULE = "http_2xx"
USUAL_TIMEOUT_S = 10.0
OPERATOR_INTERVAL = "30s"
SCRAPE_KEYS = re.compile(
    "^(scheme|honor|tls|basic|bearer|authorization|oauth2|proxy|no_proxy|http_|enable|follow|track)"
    "|limit|protocol|histogram|scheme|_log_|dropped|scrapeClass|extra_scrape",
    re.IGNORECASE,
)
NOT_RELABELED = "not imported: meshkit's metrics have other names, so relabel them where Prometheus scrapes meshkit"


@dataclass(frozen=True)
class Target:
    """What Prometheus asks blackbox_exporter to probe. ``timeout_s`` is that of the scrape."""

    section: Section
    address: str = field(repr=False)
    exporter: str
    module: str
    hostname: str
    interval_s: float
    timeout_s: float
    labels: Labels


def list_scraped(root: Section, defaults: Section) -> Iterator[Target]:
    """Yield the targets of a prometheus.yml. ``defaults`` is its key ``global``."""
    for job in root["scrape_configs"].list_items():
        labels = {
            "job": job["job_name"].get_text(),
            PATH: job["metrics_path"].get_text("/metrics"),
            INTERVAL: (job["scrape_interval"] or defaults["scrape_interval"]).get_text("1m"),
            TIMEOUT: (job["scrape_timeout"] or defaults["scrape_timeout"]).get_text(),
            **{PARAMETER + name: texts[0] for name, each in job["params"].list_pairs() if (texts := each.list_texts())},
        }
        if _is_for_blackbox(job, labels):
            yield from _list_job(job, labels)
    if defaults:
        defaults.ignore(
            "scrape_interval", "scrape_timeout", "evaluation_interval", "external_labels", "rule_query_offset"
        )
        _omit_misspelled(defaults)
    for each in root["scrape_config_files"].list_items():
        for document in _read_files(each):
            if not document["scrape_config_files"]:
                yield from list_scraped(document, defaults)


def _is_for_blackbox(job: Section, labels: Labels) -> bool:
    changed = {each["target_label"].get_text() for each in job["relabel_configs"].list_items()}
    names = {*labels, *changed}
    has_parameters = TARGET in names or f"{PARAMETER}module" in names
    if labels[PATH].rstrip("/").endswith("/probe") or (has_parameters and PATH in changed):
        return True
    if has_parameters and not job["metrics_path"]:
        job.omit("the job is not imported, because it lacks metrics_path: /probe")
    elif has_parameters:
        job.note("the job is not imported, because its metrics_path isn't /probe")
    return False


def _list_job(job: Section, labels: Labels) -> Iterator[Target]:
    rules = read_rules(job["relabel_configs"])
    groups = job["static_configs"].list_items()
    for discovery in job["file_sd_configs"].list_items():
        for each in discovery["files"].list_items():
            each.note("later changes of these files need another import")
            groups += [group for document in _read_files(each) for group in document.list_items()]
    for key in job.list_keys():
        if key.endswith("_sd_configs") and key != "file_sd_configs":
            job[key].omit("these targets are not imported: meshkit doesn't discover targets")
    if job["metric_relabel_configs"]:
        job["metric_relabel_configs"].omit(NOT_RELABELED)
    _omit_misspelled(job)
    for name, each in job["params"].list_pairs():
        if name not in PARAMETERS:
            each.omit(f"not imported: {describe_unknown(name, PARAMETERS, 'parameter')}")
    for group in groups:
        yield from _list_group(group["targets"], labels | _read_labels(group["labels"]), rules)
        group.omit_unread()


def _omit_misspelled(section: Section) -> None:
    """Report the unread keys, except for those that concern the connection to blackbox_exporter or its metrics."""
    section.ignore(*filter(SCRAPE_KEYS.search, section.list_keys()))
    section.omit_unread()


def list_of_probe(probe: Section) -> Iterator[Target]:
    """Yield the targets of an object of the kind Probe, with the labels that the operator gives them."""
    spec = probe["spec"]
    name = probe["metadata"]["name"].get_text()
    namespace = probe["metadata"]["namespace"].get_text()
    static = spec["targets"]["staticConfig"]
    labels = {
        "job": spec["jobName"].get_text() or f"probe/{namespace or 'default'}/{name}",
        "namespace": namespace,
        INTERVAL: spec["interval"].get_text() or OPERATOR_INTERVAL,
        TIMEOUT: spec["scrapeTimeout"].get_text(),
        **{
            PARAMETER + each["name"].get_text(): texts[0]
            for each in spec["params"].list_items()
            if (texts := each["values"].list_texts())
        },
        **({f"{PARAMETER}module": spec["module"].get_text()} if spec["module"] else {}),
        **_read_labels(static["labels"]),
    }
    if not spec["interval"]:
        spec.note(f"the interval is the operator's default of {OPERATOR_INTERVAL}; your Prometheus may set another one")
    if ingress := spec["targets"]["ingress"]:
        ingress.omit("these targets are not imported: meshkit doesn't discover targets")
    elif not static["static"]:
        spec["targets"].omit("not imported: expected staticConfig with the list static")
    if spec["metricRelabelings"]:
        spec["metricRelabelings"].omit(NOT_RELABELED)
    rules = read_rules(static["relabelingConfigs"])
    for each in static["static"].list_items():
        own = {TARGET: each.get_text(), "instance": each.get_text(), "__address__": spec["prober"]["url"].get_text()}
        yield from _create_target(each, labels | own, rules)
    static.omit_unread()
    spec.ignore("prober")
    _omit_misspelled(spec)


def _list_group(section: Section, labels: Labels, rules: Sequence[Rule]) -> Iterator[Target]:
    for each in section.list_items():
        yield from _create_target(each, labels | {"__address__": each.get_text()}, rules)


def _create_target(section: Section, given: Labels, rules: Sequence[Rule]) -> Iterator[Target]:
    """Yield a target, unless it is invalid or a rule drops it."""
    labels = apply_rules(rules, {name: value for name, value in given.items() if value})
    if labels is None:
        return
    interval_s = parse_duration(labels.get(INTERVAL, ""))
    timeout_s = parse_duration(labels.get(TIMEOUT, "0"))
    if not interval_s or timeout_s is None:
        section.omit("not imported: expected durations such as 30s for the interval and the timeout of its job")
    elif TARGET not in labels:
        section.omit(f"not imported: no relabeling rule sets {TARGET}")
    else:
        yield Target(
            section=section,
            address=labels[TARGET],
            exporter=labels.get("__address__", ""),
            module=labels.get(f"{PARAMETER}module", USUAL_MODULE),
            hostname=labels.get(f"{PARAMETER}hostname", ""),
            interval_s=interval_s,
            timeout_s=min(timeout_s or USUAL_TIMEOUT_S, interval_s),
            labels={name: value for name, value in labels.items() if not name.startswith("__")},
        )


def _read_labels(section: Section) -> Labels:
    return {name: each.get_text() for name, each in section.list_pairs()}


def _read_files(section: Section) -> list[Section]:
    """Return the documents of the files that match a pattern, which is relative to the file that contains it."""
    folder = Path(section.file).parent
    names = sorted(glob.glob(section.get_text(), root_dir=folder))  # noqa: PTH207 - Path refuses absolute patterns
    if not names:
        section.omit("these targets are not imported: no such file on this machine")
    return [document for name in names for document in section.read_file(folder / name)]
