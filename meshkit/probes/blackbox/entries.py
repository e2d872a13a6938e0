"""Create the entry of probes.yaml for a target: its name, its times and its labels."""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import chain

from meshkit.base.config.datacenter_names import MAX_NAME_LENGTH
from meshkit.base.config.units import format_duration
from meshkit.probes import labels
from meshkit.probes.blackbox.connections import Options
from meshkit.probes.blackbox.modules import Module
from meshkit.probes.blackbox.targets import Target
from meshkit.probes.evaluation.layers import LAYERS
from meshkit.probes.probe_spec import CRON_INTERVALS_S, CRON_JOB_FROM_S
from meshkit.probes.specs import probe_schema
from meshkit.probes.specs.probe_secrets import is_sent_secret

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


def convert_times(target: Target, module: Module, *, may_use_job: bool) -> Options:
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


def convert_labels(target: Target) -> Options:
    """Return the labels that meshkit accepts. The entry's name replaces an ``instance`` that repeats the address."""
    found: Options = {}
    for name, value in sorted(target.labels.items()):
        if (name, value) == ("instance", target.address):
            continue
        renamed = f"target_{name}" if name in labels.RESERVED else name
        try:
            if is_sent_secret(value) or (is_sent_secret(target.address) and target.address in value):
                raise ValueError("its value looks like a secret")  # noqa: TRY301 - the same report
            if renamed != name and renamed in target.labels:
                raise ValueError(f"meshkit sets it, and {renamed} exists too")  # noqa: TRY301
            labels.parse_labels(found | {renamed: value})
        except ValueError as error:
            target.section.omit(f"the label {name} is not imported: {error}")
        else:
            found[renamed] = value
    return found


def choose_names(entries: Sequence[Entry]) -> list[str]:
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
