"""Find the targets of blackbox_exporter in the jobs of Prometheus.

The exporter's own file has no targets. Prometheus passes the address and the module as parameters of a scrape, and
rules for relabeling usually set them. So an import applies these rules as Prometheus would.
"""

from __future__ import annotations

import glob
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from meshkit.base.config.wording import describe_unknown
from meshkit.probes.blackbox.blackbox_files import Section, parse_duration
from meshkit.probes.blackbox.relabeling import Labels, Rule, apply_rules, read_metric_rules, read_rules

INTERVAL = "__scrape_interval__"
TIMEOUT = "__scrape_timeout__"
PATH = "__metrics_path__"
TARGET = "__param_target"
PARAMETER = "__param_"
PARAMETERS = ("module", "target", "hostname")

USUAL_MODULE = "http_2xx"
USUAL_TIMEOUT_S = 10.0
SCRAPE_KEYS = re.compile(
    "^(scheme|honor|tls|basic|bearer|authorization|oauth2|proxy|no_proxy|http_|enable|follow|track)"
    "|limit|protocol|histogram|scheme|_log_|dropped|scrapeClass|extra_scrape",
    re.IGNORECASE,
)
NOT_DISCOVERED = "these targets are not imported: meshkit doesn't discover targets"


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


@dataclass(frozen=True)
class Scrape:
    """The labels that the targets of a job start with, and the rules for the targets and for their metrics."""

    labels: Labels
    rules: Sequence[Rule]
    metric_rules: Sequence[Rule]

    def list_groups(self, groups: Iterable[Section]) -> Iterator[Target]:
        """Yield the targets of static configurations."""
        for group in groups:
            labels = read_labels(group["labels"])
            for each in group["targets"].list_items():
                yield from self.create_target(each, labels | {"__address__": each.get_text()})
            group.omit_unread()

    def create_target(self, section: Section, own: Labels) -> Iterator[Target]:
        """Yield a target with its own labels, unless it is invalid or a rule drops it."""
        labels = apply_rules(self.rules, {name: value for name, value in (self.labels | own).items() if value})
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
                labels=_drop_internal(apply_rules(self.metric_rules, _drop_internal(labels)) or {}),
            )


def _drop_internal(labels: Labels) -> Labels:
    return {name: value for name, value in labels.items() if not name.startswith("__")}


def list_scraped(root: Section, defaults: Section) -> Iterator[Target]:
    """Yield the targets of a prometheus.yml. ``defaults`` is its key ``global``."""
    yield from list_jobs(root["scrape_configs"], defaults["scrape_interval"], defaults["scrape_timeout"])
    if defaults:
        defaults.ignore("evaluation_interval", "external_labels", "rule_query_offset")
        omit_misspelled(defaults)
    for each in root["scrape_config_files"].list_items():
        for document in _read_files(each):
            if not document["scrape_config_files"]:
                yield from list_scraped(document, defaults)


def list_jobs(jobs: Section, interval: Section | None = None, timeout: Section | None = None) -> Iterator[Target]:
    """Yield the targets of a list of jobs. ``interval`` and ``timeout`` are the defaults."""
    for job in jobs.list_items():
        labels = {
            "job": job["job_name"].get_text(),
            PATH: job["metrics_path"].get_text("/metrics"),
            INTERVAL: job["scrape_interval"].get_text() or (interval.get_text() if interval else "1m"),
            TIMEOUT: job["scrape_timeout"].get_text() or (timeout.get_text() if timeout else ""),
            **read_parameters(job),
        }
        if is_for_blackbox(job, labels, path="metrics_path", rules="relabel_configs"):
            yield from _list_job(job, labels)


def is_for_blackbox(job: Section, labels: Labels, *, path: str, rules: str) -> bool:
    """Return whether a job scrapes the probes of blackbox_exporter. ``path`` and ``rules`` are keys of the job."""
    changed = {(each["target_label"] or each["targetLabel"]).get_text() for each in job[rules].list_items()}
    names = {*labels, *changed}
    has_parameters = TARGET in names or f"{PARAMETER}module" in names
    if job[path].get_text().rstrip("/").endswith("/probe") or (has_parameters and PATH in changed):
        return True
    if has_parameters and not job[path]:
        job.omit(f"the job is not imported, because it lacks {path}: /probe")
    elif has_parameters:
        job.note(f"the job is not imported, because its {path} isn't /probe")
    return False


def _list_job(job: Section, labels: Labels) -> Iterator[Target]:
    scrape = Scrape(labels, read_rules(job["relabel_configs"]), read_metric_rules(job["metric_relabel_configs"]))
    groups = job["static_configs"].list_items()
    for discovery in job["file_sd_configs"].list_items():
        for each in discovery["files"].list_items():
            each.note("later changes of these files need another import")
            groups += [group for document in _read_files(each) for group in document.list_items()]
    for key in job.list_keys():
        if key.endswith("_sd_configs") and key != "file_sd_configs":
            job[key].omit(NOT_DISCOVERED)
    omit_misspelled(job)
    omit_unknown_parameters(job)
    yield from scrape.list_groups(groups)


def omit_misspelled(section: Section) -> None:
    """Report the unread keys, except for those that concern the connection to blackbox_exporter or its metrics."""
    section.ignore(*filter(SCRAPE_KEYS.search, section.list_keys()))
    section.omit_unread()


def omit_unknown_parameters(job: Section) -> None:
    """Report the parameters of a job that don't select the target or its module."""
    for name, each in job["params"].list_pairs():
        if name not in PARAMETERS:
            each.omit(f"not imported: {describe_unknown(name, PARAMETERS, 'parameter')}")


def read_parameters(job: Section) -> Labels:
    """Return the parameters of a job as labels."""
    return {PARAMETER + name: texts[0] for name, each in job["params"].list_pairs() if (texts := each.list_texts())}


def read_labels(section: Section) -> Labels:
    """Return a mapping with labels."""
    return {name: each.get_text() for name, each in section.list_pairs()}


def _read_files(section: Section) -> list[Section]:
    """Return the documents of the files that match a pattern, which is relative to the file that contains it."""
    folder = Path(section.file).parent
    names = sorted(glob.glob(section.get_text(), root_dir=folder))  # noqa: PTH207 - Path refuses absolute patterns
    if not names:
        section.omit("these targets are not imported: no such file on this machine")
    return [document for name in names for document in section.read_file(folder / name)]
