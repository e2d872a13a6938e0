"""Apply Prometheus's rules for relabeling to the labels of a target."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass

from meshkit.probes.blackbox import go_patterns
from meshkit.probes.blackbox.sections import Section
from meshkit.probes.mechanisms.checks import compile_pattern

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


def apply(rules: Iterable[Rule], labels: Labels) -> Labels | None:
    """Return the labels after all rules, or None if a rule drops the target. An empty value removes a label."""
    for rule in rules:
        if rule.action not in FILTERS:
            labels = {name: value for name, value in rule.change(labels).items() if value}
        elif not rule.accepts(labels):
            return None
    return labels
