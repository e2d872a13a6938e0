"""Read the relabeling rules of Prometheus or of its operator, and apply them to the labels of a target.

Each rule can double the length or the number of labels, so both have a limit.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from meshkit.base.errors import UsageError
from meshkit.probes.blackbox import go_patterns
from meshkit.probes.blackbox.blackbox_files import Section
from meshkit.probes.blackbox.label_patterns import LabelPattern, TooCostlyError

SETTERS = ("replace", "lowercase", "uppercase", "hashmod")
FILTERS = ("keep", "drop", "keepequal", "dropequal")
ACTIONS = (*SETTERS, *FILTERS, "labelmap", "labeldrop", "labelkeep")

MAX_LABELS = 1000
MAX_LENGTH = 65536
"""The most characters in all labels of a target. That is 16 times the longest URL of a probe."""

METRIC_NAME = "__name__"
NOT_RELABELED = "not imported: meshkit's metrics have other names, so relabel them where Prometheus scrapes meshkit"

Labels = dict[str, str]


@dataclass(frozen=True, eq=False)
class Rule:
    """An entry of ``relabel_configs``."""

    section: Section
    action: str
    sources: list[str]
    separator: str
    pattern: LabelPattern
    target: str
    replacement: str
    modulus: int

    def accepts(self, labels: Labels) -> bool:
        """Return whether a filter keeps a target."""
        value = self._join(labels)
        is_met = value == labels.get(self.target, "") if "equal" in self.action else bool(self.pattern.match(value))
        return is_met == self.action.startswith("keep")

    def change(self, labels: Labels) -> Labels:
        """Return the labels after an action that isn't a filter."""
        if self.action in SETTERS:
            return labels | self._create_label(self._join(labels))
        matches = {name: found for name in labels if (found := self.pattern.match(name))}
        if self.action == "labelmap":
            return labels | {self._expand(self.replacement, found): labels[name] for name, found in matches.items()}
        return {name: value for name, value in labels.items() if (name in matches) == (self.action == "labelkeep")}

    def _create_label(self, value: str) -> Labels:
        if self.action == "hashmod":
            digest = hashlib.md5(value.encode(), usedforsecurity=False).digest()
            return {self.target: str(int.from_bytes(digest[8:], "big") % self.modulus)}
        if self.action != "replace":
            return {self.target: value.lower() if self.action == "lowercase" else value.upper()}
        found = self.pattern.match(value)
        return {self._expand(self.target, found): self._expand(self.replacement, found)} if found else {}

    def _join(self, labels: Labels) -> str:
        values = [labels.get(name, "") for name in self.sources]
        _check_length(sum(map(len, values)) + len(self.separator) * len(values))
        return self.separator.join(values)

    def _expand(self, template: str, groups: Sequence[str]) -> str:
        length = len(template)

        def get_group(number: int) -> str:
            nonlocal length
            length += len(groups[number])
            _check_length(length)
            return groups[number]

        return go_patterns.expand(template, self.pattern.compiled, get_group)


def _check_length(length: int) -> None:
    if length > MAX_LENGTH:
        raise TooCostlyError(f"a target's labels have more than {MAX_LENGTH:,} characters")


def read_rules(section: Section) -> list[Rule]:
    """Return the rules of Prometheus or of its operator, which spells two keys differently."""
    rules = []
    for each in section.list_items():
        action = each["action"].get_text("replace").lower()
        pattern = _read_pattern(each["regex"])
        rule = Rule(
            section=each,
            action=action,
            sources=(each["source_labels"] or each["sourceLabels"]).list_texts(),
            separator=each["separator"].get_text(";"),
            pattern=pattern or LabelPattern(""),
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


def _read_pattern(section: Section) -> LabelPattern | None:
    try:
        return LabelPattern(go_patterns.translate(section.get_text("(.*)"), has_lines=False))
    except ValueError as error:
        section.omit(f"not imported: {error}")
        return None


def read_metric_rules(section: Section) -> list[Rule]:
    """Return the rules for metrics that treat the labels of all metrics alike. Report the other rules."""
    rules = []
    for rule in read_rules(section):
        if rule.action in FILTERS or METRIC_NAME in (*rule.sources, rule.target):
            rule.section.omit(NOT_RELABELED)
        else:
            rules.append(rule)
    return rules


def apply_rules(rules: Iterable[Rule], labels: Labels) -> Labels | None:
    """Return the labels after all rules, or None if a rule drops the target. Raise UsageError beyond a limit."""
    for rule in rules:
        try:
            if rule.action not in FILTERS:
                labels = _clean_labels(rule.change(labels))
            elif not rule.accepts(labels):
                return None
        except TooCostlyError as error:
            text = f"{rule.section.place}: can't apply the rule: {error}"
            raise UsageError(text, "simplify or remove this rule, or the rules before it") from None
    return labels


def _clean_labels(labels: Labels) -> Labels:
    """Return the labels that have a value. Raise TooCostlyError if they exceed a limit."""
    if len(labels) > MAX_LABELS:
        raise TooCostlyError(f"a target has more than {MAX_LABELS:,} labels")
    _check_length(sum(map(len, (*labels, *labels.values()))))
    return {name: value for name, value in labels.items() if value}
