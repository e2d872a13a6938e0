"""Parse YAML into plain values with their line numbers.

Unlike with PyYAML's constructor, duplicate keys are problems, and keys and dates stay strings, so that ``no`` can be a
datacenter. PyYAML's exceptions are never chained, because they quote lines that may contain secrets.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import Any

import yaml

from meshkit import yaml_loader
from meshkit.config.problem import Problem, Where

MAX_BYTES = 256 * 1024
MAX_VALUES = 20_000
"""Maximum number of values in a document. Nested aliases could otherwise expand to billions of values."""

_TAG = "tag:yaml.org,2002:"
_TEXTS = frozenset({f"{_TAG}str", f"{_TAG}timestamp", f"{_TAG}value", f"{_TAG}merge"})


class BrokenError(Exception):
    """The text is not a YAML document."""

    def __init__(self, text: str, line: int = 0, hint: str = "") -> None:
        super().__init__(text)
        self.problem = Problem((), text, hint, line)


@dataclass
class Document:
    """The values of a YAML document, the line of each key, and the problems of the document."""

    data: Any = None
    lines: dict[Where, int] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)

    def line(self, problem: Problem) -> int:
        """Return the line of a problem, or of the nearest parent key whose line is known."""
        where = problem.where
        while not problem.line and where and where not in self.lines:
            where = where[:-1]
        return problem.line or self.lines.get(where, 1)


def read(content: bytes) -> Document:
    """Parse the content of a file. Raise BrokenError if it is not a YAML document."""
    if len(content) > MAX_BYTES:
        raise BrokenError(f"the file is larger than {MAX_BYTES // 1024} KiB")
    try:
        return _Reader(content.decode("utf-8-sig")).read()
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        raise BrokenError(*_explain(error, mark.line + 1 if mark else 0)) from None
    except RecursionError:
        raise BrokenError("the values are nested too deeply") from None
    except (yaml.YAMLError, ValueError, OverflowError):
        raise BrokenError("the file is not in UTF-8, or contains a character that YAML does not allow") from None


class _Reader:
    """Convert a document's nodes to values."""

    def __init__(self, text: str) -> None:
        self._loader = yaml.SafeLoader(text)
        self._document = Document()

    def read(self) -> Document:
        root = self._loader.get_single_node()
        if root is not None:
            self._document.data = self._value(root, (), root.start_mark.line + 1)
        return self._document

    def _value(self, node: yaml.Node, where: Where, line: int) -> Any:
        self._document.lines[where] = line
        if len(self._document.lines) > MAX_VALUES:
            raise BrokenError(f"more than {MAX_VALUES} values, including aliases", line, "remove values or aliases")
        if isinstance(node, yaml.MappingNode):
            return self._mapping(node, where)
        if isinstance(node, yaml.SequenceNode):
            return [self._value(item, (*where, str(n)), item.start_mark.line + 1) for n, item in enumerate(node.value)]
        try:
            value = node.value if node.tag in _TEXTS else self._loader.construct_object(node)
            json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
        except (*yaml_loader.ERRORS, TypeError):
            raise BrokenError("the value has an unknown type or can't be written as JSON", line) from None
        return value

    def _mapping(self, node: yaml.MappingNode, where: Where) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for key, value in node.value:
            line = key.start_mark.line + 1
            if not isinstance(key, yaml.ScalarNode) or not key.value.isprintable():
                raise BrokenError("a key must be a printable string", line)
            place = (*where, key.value)
            if key.value in found:
                text = f"duplicate key, first used in line {self._document.lines[place]}"
                self._document.problems.append(Problem(place, text, line=line))
            else:
                found[key.value] = self._value(value, place, line)
        return found


def _explain(error: yaml.MarkedYAMLError, line: int) -> tuple[str, int, str]:
    """Return the text, line and hint for a syntax error."""
    reason = f"{error.problem or error.context}"
    if "'\\t'" in reason:
        return "YAML does not allow tabs here", line, "indent with spaces"
    if "another document" in reason:
        return "the file contains more than one document", line, "remove the line ---"
    # Remove quoted parts of the file, which may be secrets, but keep the names of tokens in <>.
    reason = re.sub(r""" (['"])(?!<).{2,}\1""", "", reason)
    return f"invalid YAML: {reason}", line, "check indentation, quotes and colons in this line and the one before it"
