"""Write test results as JUnit XML."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby
from typing import Literal
from xml.etree import ElementTree as ET

from meshkit.base.redaction import escape_breaks, escape_controls

NOT_XML = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that XML 1.0 forbids, see https://www.w3.org/TR/xml/#charsets."""


@dataclass(frozen=True)
class Case:
    """A test case. If ``outcome`` is empty, the test passed."""

    suite: str
    class_name: str
    name: str
    outcome: Literal["", "failure", "error", "skipped"] = ""
    message: str = ""
    text: str = ""
    """Details of a failure, or the output of a passed test."""


def write_junit(name: str, cases: Iterable[Case], timestamp: str = "") -> str:
    """Return a JUnit XML document. Consecutive cases with the same suite name form a test suite."""
    root = ET.Element("testsuites", name=name)
    for suite_name, group in groupby(cases, key=lambda case: case.suite):
        members = list(group)
        counts = Counter(case.outcome for case in members)
        numbers = {"tests": len(members), "failures": counts["failure"], "errors": counts["error"]}
        suite = ET.SubElement(root, "testsuite", name=suite_name, skipped=str(counts["skipped"]))
        suite.attrib |= {key: str(number) for key, number in numbers.items()}
        if timestamp:
            suite.set("timestamp", timestamp)
        for case in members:
            element = ET.SubElement(suite, "testcase", classname=case.class_name, name=case.name)
            if case.outcome:
                ET.SubElement(element, case.outcome, message=case.message).text = case.text or None
            elif case.text:
                ET.SubElement(element, "system-out").text = case.text
    for element in root.iter():  # CI systems show attributes as titles
        element.attrib = {key: escape_breaks(value) for key, value in element.attrib.items()}
    document = ET.tostring(root, encoding="unicode", xml_declaration=True)
    return escape_controls(NOT_XML.sub("\N{REPLACEMENT CHARACTER}", document))
