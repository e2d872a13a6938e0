"""Check the records in the sections of a DNS answer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.probes.mechanisms.checks import Patterns
from meshkit.probes.reasons import WRONG_RECORDS, ProbeFailed, format_one_line
from meshkit.probes.transport import searches
from meshkit.probes.transport.loop import Steps
from meshkit.probes.transport.probe_resources import ProbeResources

SECTIONS = ("answer", "authority", "additional")


@dataclass(frozen=True)
class DnsCheck(Patterns):
    """Patterns for the records of a section, which have the form ``example.com. 300 IN A 192.0.2.1``."""

    section: str = "answer"

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.section not in SECTIONS:
            raise ValueError(f"section must be one of {', '.join(SECTIONS)}, not {self.section!r}")
        if not self.conditions:
            raise ValueError("expected a condition: matches, not_matches or all_match")
        if any("\t" in pattern or r"\t" in pattern for pattern in self.patterns):
            raise ValueError("one space separates the fields of a record, so replace each tab")

    def apply(self, resources: ProbeResources, sections: Mapping[str, Sequence[str]]) -> Steps:
        """Raise ProbeFailed if the records miss a condition."""
        records = sections[self.section]
        miss = yield from resources.searches.run(self, searches.find_miss, self.conditions, records)
        if miss:
            text, record = miss
            detail = f"the {self.section} section {text}" + (f", received {record}" if record else "")
            raise ProbeFailed(WRONG_RECORDS, format_one_line(detail))


def format_sections(answer: Any) -> dict[str, list[str]]:
    """Return the records of each section of a message as text."""
    return {name: [line for each in getattr(answer, name) for line in each.to_text().split("\n")] for name in SECTIONS}
