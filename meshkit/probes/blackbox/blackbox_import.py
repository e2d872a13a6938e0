"""Combine the modules of blackbox_exporter and their targets into a probes.yaml.

The files can come in any order. Each target becomes one entry, with the fields of its module, the times of its scrape
and its labels. The entry is named after its address. The result also lists what the import has left out or changed,
and the keys of the Secret that the entries need.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from meshkit.base.config.datacenter_names import MAX_NAME_LENGTH
from meshkit.base.config.units import format_duration
from meshkit.base.config.wording import MAX_LISTED, UnknownNames
from meshkit.base.errors import UsageError
from meshkit.base.yaml.yaml_writer import Shared, dump_shared
from meshkit.probes import probe
from meshkit.probes.blackbox import blackbox_files, blackbox_modules, kubernetes_objects, scrape_targets
from meshkit.probes.blackbox.blackbox_files import Remark, Remarks, SecretKey, SecretKeys, Section
from meshkit.probes.blackbox.blackbox_modules import Module, Options, drop_empty
from meshkit.probes.blackbox.scrape_targets import Target
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.probe_spec import CRON_INTERVALS_S, CRON_JOB_FROM_S
from meshkit.probes.specs import probe_schema, probes_file
from meshkit.probes.specs.probe_schema import is_sent_secret

TIMEOUT_OFFSET_S = 0.5
"""blackbox_exporter ends a probe this long before Prometheus ends the scrape."""

LONGEST_IN_AGENT_S = CRON_JOB_FROM_S - 1
HASH_LENGTH = 6


@dataclass(frozen=True)
class Entry:
    """A target with its module. ``fields`` are those of the mechanism, and ``settings`` the other keys of the entry."""

    target: Target
    module: Module
    fields: Options
    settings: Options

    @property
    def subject(self) -> str:
        """The address without its query, which can have a secret that doesn't look like one."""
        parts = (self.fields.get(key) for key in ("url", "host", "server", "port"))
        return re.sub(r"^https?://|\$\{secret\}|\?.*", "", " ".join(str(each) for each in parts if each))


def _convert_times(target: Target, module: Module, *, may_use_job: bool) -> Options:
    """Return the keys ``every`` and ``timeout``."""
    every_s = max(target.interval_s, probe_schema.MIN_EVERY_S)
    if every_s == CRON_JOB_FROM_S:
        every_s = LONGEST_IN_AGENT_S
        target.section.note(f"the interval is {format_duration(every_s)}, because 5m would need a CronJob")
    elif may_use_job and every_s in CRON_INTERVALS_S:
        target.section.note("a CronJob sends 20 probes in each interval")
    elif every_s > CRON_JOB_FROM_S:
        every_s = LONGEST_IN_AGENT_S
        target.section.omit(f"the interval is lowered to {format_duration(every_s)}, the longest without a CronJob")
    available_s = max(target.timeout_s - TIMEOUT_OFFSET_S, probe_schema.MIN_TIMEOUT_S)
    timeout_s = min(module.timeout_s or available_s, available_s)
    if timeout_s > probe_schema.MAX_TIMEOUT_S:
        timeout_s = probe_schema.MAX_TIMEOUT_S
        target.section.omit(f"the timeout is lowered to meshkit's maximum of {format_duration(timeout_s)}")
    return {"every": format_duration(every_s), "timeout": format_duration(round(timeout_s, 3))}


def _convert_labels(target: Target) -> Options:
    """Return the labels that meshkit accepts. The entry's name replaces the usual labels for the address."""
    found: Options = {}
    for name, value in sorted(target.labels.items()):
        if name in ("instance", "target") and value == target.address:
            continue
        renamed = f"target_{name}" if name in probe.RESERVED_LABELS else name
        try:
            if is_sent_secret(value) or (is_sent_secret(target.address) and target.address in value):
                raise ValueError("its value looks like a secret")  # noqa: TRY301 - the same report
            if renamed != name and renamed in target.labels:
                raise ValueError(f"meshkit sets it, and {renamed} exists too")  # noqa: TRY301
            probe.parse_labels(found | {renamed: value})
        except ValueError as error:
            target.section.omit(f"the label {name} is not imported: {error}")
        else:
            found[renamed] = value
    return found


def _choose_names(entries: Sequence[Entry]) -> list[str]:
    """Return a unique name for each entry: its address, if necessary with its module, or else with a hash."""
    names = [_shorten(each.subject) for each in entries]
    for extend in (lambda each: each.target.module, _calculate_hash):
        counts = Counter([*names, *LAYERS])
        names = [
            name if counts[name] == 1 else _shorten(each.subject, extend(each))
            for name, each in zip(names, entries, strict=True)
        ]
    unique: dict[str, None] = {}
    for place, name in enumerate(names):
        numbered = (_shorten(name, f"{place + 1}{'x' * more}") for more in range(MAX_NAME_LENGTH))
        unique[next(each for each in chain([name], numbered) if each not in unique)] = None
    return list(unique)


def _calculate_hash(entry: Entry) -> str:
    text = repr((entry.fields.get("url"), entry.subject, entry.target.module, entry.settings.get("labels")))
    return hashlib.sha256(text.encode()).hexdigest()[:HASH_LENGTH]


def _shorten(text: str, suffix: str = "") -> str:
    start, end = (re.sub("[^a-z0-9]+", "-", each.lower()).strip("-") for each in (text, suffix))
    end = end[: MAX_NAME_LENGTH // 2].rstrip("-")
    start = start[: MAX_NAME_LENGTH - len(end) - bool(end)].rstrip("-") or "target"
    return f"{start}-{end}" if end else start


HEADER = """\
# Imported from blackbox_exporter. In metrics, the label service has an entry's name, which replaces instance.
# Labels that meshkit or Prometheus sets, such as job, have the prefix target_.
"""
FROM_HELM = "for Helm values, pass the chart's output: helm template NAME CHART -f values.yaml | meshkit probe import -"
EXPECTED = "a blackbox.yml with modules, a prometheus.yml with scrape_configs, or Kubernetes objects"
NO_MODULES = "add blackbox.yml, or the ConfigMap or Secret with it: meshkit probe import blackbox.yml prometheus.yml"
NO_TARGETS = (
    "add Probes, ServiceMonitors, or a file whose jobs have metrics_path: /probe, as in: "
    "meshkit probe import blackbox.yml prometheus.yml"
)


@dataclass(frozen=True)
class ProbeImport:
    """The result of an import. ``text`` is the probes.yaml, or empty without any ``entries``.

    ``omissions`` are missing in it, and ``differences`` work differently in some cases. ``secrets`` are the keys to
    which it refers.
    """

    text: str
    entries: int
    omissions: tuple[Remark, ...]
    differences: tuple[Remark, ...]
    secrets: tuple[SecretKey, ...]


def convert(paths: Sequence[Path | str]) -> ProbeImport:
    """Import the files, in any order. Raise UsageError if one is unreadable, or if modules or targets are missing."""
    remarks = Remarks()
    given, found = _read_files(paths, remarks)
    keys = SecretKeys()
    used = {target.module for target in found}
    converted = {
        name: blackbox_modules.convert_module(section, keys) for name, section in given.items() if name in used
    }
    for name in given.keys() - used:
        given[name].note("the module is not imported, because no target uses it")
    may_use_job = sum(target.interval_s > CRON_JOB_FROM_S for target in found) <= probes_file.MAX_JOBS
    _note_other_exporters(found)
    unknown = UnknownNames(list(given), "module")
    made = []
    for target in found:
        if target.module not in given:
            target.section.omit(f"not imported: {unknown.describe(target.module, is_named=True)}")
        elif module := converted[target.module]:
            made += _create_entry(target, module, keys, may_use_job=may_use_job)
    for each in made[probes_file.MAX_SERIES :]:
        each.target.section.omit(f"not imported: a schedule has at most {probes_file.MAX_SERIES} entries")
    del made[probes_file.MAX_SERIES :]
    text = _format(made, is_incomplete=bool(remarks.omissions)) if made else ""
    secrets = keys.list_used([each.fields for each in made])
    return ProbeImport(text, len(made), tuple(sorted(remarks.omissions)), tuple(sorted(remarks.differences)), secrets)


def _note_other_exporters(targets: Sequence[Target]) -> None:
    known = [each for each in targets if each.exporter]
    for target in known:
        if target.exporter != known[0].exporter:
            target.section.note(
                "another exporter probes this target, but now all clusters do; to select some, add the key from"
            )


def _read_files(paths: Sequence[Path | str], remarks: Remarks) -> tuple[dict[str, Section], list[Target]]:
    """Return the modules by name, and the targets."""
    given: dict[str, Section] = {}
    found: list[Target] = []
    for root in (each for path in dict.fromkeys(paths) for each in _list_documents(path, remarks)):
        if root.is_list:
            found += scrape_targets.list_jobs(root)
        elif kubernetes_objects.is_object(root):
            found += kubernetes_objects.list_targets(root)
        else:
            _add_modules(root, given)
            found += scrape_targets.list_scraped(root, root["global"])
    if not given:
        detail = "\n".join(map(str, sorted(remarks.omissions)[:MAX_LISTED]))
        raise UsageError("the files contain no modules", NO_MODULES, detail)
    if not found and not remarks.omissions:
        raise UsageError("the files contain no targets of blackbox_exporter", NO_TARGETS)
    return given, found


def _add_modules(root: Section, given: dict[str, Section]) -> None:
    for name, section in root["modules"].list_pairs():
        if name in given:
            section.omit(f"not imported: {given[name].file}:{given[name].line} has a module with the same name")
        given.setdefault(name, section)
    if root["modules"]:
        root.omit_unread()


def _list_documents(path: Path | str, remarks: Remarks) -> Iterator[Section]:
    """Yield a file's documents, with the objects and files in them. Raise UsageError if none is of any use."""
    roots = [root for each in blackbox_files.read_documents(path, remarks) for root in _unpack(each)]
    if not any(map(_is_useful, roots)):
        raise UsageError(f"{path}: expected {EXPECTED}", FROM_HELM)
    for each in roots:
        if _is_useful(each):
            yield each
        else:
            each.omit(f"not imported: expected {EXPECTED}")


def _unpack(document: Section) -> Iterator[Section]:
    """Yield a document or the items of a Kubernetes List, and the files in ConfigMaps and Secrets."""
    is_list = document.is_mapping and bool(document["items"])
    for each in document["items"].list_items() if is_list else [document]:
        yield each
        if kubernetes_objects.is_object(each):
            yield from filter(_is_useful, kubernetes_objects.list_files(each))


def _is_useful(root: Section) -> bool:
    if root.is_list:  # the operator's additionalScrapeConfigs
        return any(each.is_mapping and each["job_name"] for each in root.list_items())
    keys = ("modules", "scrape_configs", "scrape_config_files")
    return kubernetes_objects.is_object(root) or (root.is_mapping and any(root[key] for key in keys))


def _create_entry(target: Target, module: Module, keys: SecretKeys, *, may_use_job: bool) -> list[Entry]:
    """Return a target's entry, or no entry if it isn't valid in a schedule."""
    try:
        fields = module.create_fields(target, keys)
    except ValueError:
        target.section.omit(
            f"not imported: the address is invalid, or lacks the port that module {target.module} needs"
        )
        return []
    settings = _convert_times(target, module, may_use_job=may_use_job)
    settings |= drop_empty({"labels": _convert_labels(target)})
    problems = probes_file.find_problems([{"name": "entry", module.mechanism: fields, **settings}])
    for problem in problems:
        text = f"{'.'.join(problem.where[2:])}: {problem.text}"
        target.section.omit(f"not imported with the module in {module.section.file}:{module.section.line}: {text}")
    return [] if problems else [Entry(target, module, fields, settings)]


def _format(made: Sequence[Entry], *, is_incomplete: bool) -> str:
    """Return the file. Entries share the options of their module through an anchor."""
    uses = Counter(_get_sharing_key(each) for each in made)
    shared: dict[tuple[str, ...], Shared] = {}
    anchors: set[str] = set()
    listed = []
    for entry, name in zip(made, _choose_names(made), strict=True):
        fields: dict[str | Shared, object] = {**entry.fields}  # type: ignore[dict-item]
        key = _get_sharing_key(entry)
        if uses[key] > 1 and (common := _get_common(entry)):
            anchor = re.sub(r"[^\w-]", "_", entry.target.module, flags=re.ASCII)
            if anchor in anchors:
                anchor = f"{anchor}-{len(shared) + 1}"
            fields = {field: value for field, value in fields.items() if field not in common}
            fields[shared.setdefault(key, Shared(anchor, common))] = None
            anchors.add(shared[key].anchor)
        listed.append({"name": name, entry.module.mechanism: fields, **entry.settings})
    warning = "# This file is incomplete. The import has listed what is missing.\n" if is_incomplete else ""
    return HEADER + warning + dump_shared({"probes": listed})


def _get_common(entry: Entry) -> Options:
    return {key: value for key, value in entry.module.options.items() if entry.fields.get(key) == value}


def _get_sharing_key(entry: Entry) -> tuple[str, ...]:
    return entry.target.module, *_get_common(entry)
