"""Read the YAML files that users write, and report all their problems in one error.

``read`` returns a ``Document``: the plain values, and the line of each key. Callers validate the values, and collect
a ``Problem`` for each wrong key. ``create_error`` then lists all problems with their lines, so that the user can
correct a file in one pass. Problems in arguments have no lines, and use ``create_usage_error``.

Helm values mean what they mean to Helm. Elsewhere, keys are strings, so that ``no`` can be a datacenter, and a value
is a number or a boolean only if it is one for Helm and in YAML 1.1. Duplicate keys are problems everywhere.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from meshkit.base.errors import UsageError
from meshkit.base.yaml import yaml_loader
from meshkit.base.yaml.yaml_loader import Limits, YamlError, get_line

Where = tuple[str, ...]

MAX_PROBLEMS = 100
"""The most problems that an error lists."""


@dataclass(frozen=True)
class Problem:
    """A problem with a key. ``line`` is set only if the key doesn't identify the line, as for duplicate keys."""

    where: Where
    text: str
    hint: str = ""
    line: int = 0


def create_usage_error(
    subject: str, problems: Sequence[Problem], format_problem: Callable[[Problem], str], hint: str
) -> UsageError:
    """Return one error for all problems of a file or the arguments. ``hint`` is the default hint."""
    lines = list(dict.fromkeys(_escape(format_problem(problem)) for problem in problems[:MAX_PROBLEMS]))
    if len(lines) == 1:
        return UsageError(lines[0], hint=problems[0].hint or hint)
    count = f"more than {MAX_PROBLEMS}" if len(problems) > MAX_PROBLEMS else len(lines)
    if len(hints := {problem.hint for problem in problems}) == 1:
        hint = hints.pop() or hint
    return UsageError(f"{subject}: {count} problems", hint=hint, detail="\n".join(lines))


def _escape(text: str) -> str:
    """Replace terminal escape sequences and other characters that can't be printed."""
    return "".join(c if c.isprintable() else "?" for c in text)


LIMITS = yaml_loader.Limits()

_TAGS = {yaml_loader.PLAIN, "!"} | {
    f"{yaml_loader.TAG}{name}" for name in ("str", "int", "float", "bool", "null", "timestamp", "binary")
}
_RESOLVER = yaml.resolver.Resolver()
_LEADING_ZERO = re.compile(r"[-+]?0[0-9_]+")
_OCTAL = "a leading zero makes a number octal in YAML, so remove the zero"
_BOOLEAN = "YAML reads yes, no, on and off as true or false, so put text in quotes"
_NUMBER = "YAML reads this value as a number, so put text in quotes"


@dataclass
class Document:
    """The values of a YAML document, the line of each key, and the problems of the document.

    ``ambiguous`` explains the values that may not mean what the user intended. ``notes`` does so for Helm values,
    which meshkit can't validate.
    """

    data: Any = None
    lines: dict[Where, int] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)
    ambiguous: dict[Where, str] = field(default_factory=dict)
    notes: list[Problem] = field(default_factory=list)

    def line(self, problem: Problem) -> int:
        """Return the line of a problem, or of the nearest parent key whose line is known."""
        where = problem.where
        while not problem.line and where and where not in self.lines:
            where = where[:-1]
        return problem.line or self.lines.get(where, 1)


def parse_document(
    content: bytes,
    is_for_helm: Callable[[Where], bool] = lambda _: False,
    *,
    is_text: Callable[[Where], bool] = lambda _: False,
    limits: yaml_loader.Limits = LIMITS,
) -> Document:
    """Parse the content of a file. Raise YamlError.

    ``is_for_helm`` selects the keys that hold Helm values, and ``is_text`` those whose values stay as they are typed.
    """
    roots = (root for root in yaml_loader.compose(content, limits) if (root.tag, root.value) != (yaml_loader.PLAIN, ""))
    root = next(roots, None)
    reader = _Reader(is_for_helm, is_text)
    if second := next(roots, None):
        hint = "delete the later documents, or remove the --- above if you want their keys too"
        raise YamlError("the file contains more than one document", get_line(second), hint)
    if root:
        reader.document.data = reader.convert(root, (), get_line(root))
    return reader.document


class _Reader:
    """Convert a document's nodes to values."""

    def __init__(self, is_for_helm: Callable[[Where], bool], is_text: Callable[[Where], bool]) -> None:
        self._is_for_helm = is_for_helm
        self._is_text = is_text
        self.document = Document()

    def convert(self, node: yaml.Node, where: Where, line: int) -> Any:
        self.document.lines[where] = line
        if isinstance(node, yaml.MappingNode):
            pairs = self._merge(node, where).items()
            return {name: self.convert(value, (*where, name), get_line(key)) for name, (key, value) in pairs}
        if isinstance(node, yaml.SequenceNode):
            items = [self.convert(item, (*where, str(n)), get_line(item)) for n, item in enumerate(node.value)]
            for number in range(len(items)):
                if cause := self.document.ambiguous.get((*where, str(number))):
                    self.document.ambiguous[where] = cause
                    break
            return items
        if node.tag not in _TAGS:
            raise YamlError("the value has an unknown type, because it starts with !", line, "put the value in quotes")
        if node.tag == yaml_loader.PLAIN and node.value and self._is_text(where):
            return node.value
        value = yaml_loader.convert_scalar(node)
        if node.tag != yaml_loader.PLAIN:
            return value
        if self._is_for_helm(where):
            self._note(node, value, where)
            return value
        value, cause = _disambiguate(node.value, value)
        if cause:
            self.document.ambiguous[where] = cause
        return value

    def _merge(self, node: yaml.Node, where: Where) -> dict[str, tuple[yaml.Node, yaml.Node]]:
        """Return the nodes of each key and value, including those of merge keys."""
        found: dict[str, tuple[yaml.Node, yaml.Node]] = {}
        own: dict[str, int] = {}
        for key, value in node.value:
            if yaml_loader.is_merge(key):
                for mapping in yaml_loader.list_merged(value):
                    merged = self._merge(mapping, where)
                    self._check_order(where, {name: own[name] for name in merged if name in own})
                    found.update(merged)
            elif (name := self._convert_key(key, where)) in own:
                text = f"duplicate key, first used in line {own[name]}"
                text += "" if name == key.value else f": Helm reads {key.value} as {name}, so put the key in quotes"
                self.document.problems.append(Problem((*where, name), text, line=get_line(key)))
                if self._is_for_helm(where):  # Helm uses the last value
                    found[name] = (key, value)
            else:
                found[name] = (key, value)
                own[name] = get_line(key)
        return found

    def _check_order(self, where: Where, replaced: dict[str, int]) -> None:
        """Report keys that a later merge key sets again. Helm uses the merged value, but YAML's standard does not."""
        if not self._is_for_helm(where):
            text = "the merge key << below sets this key again, so move << above this key"
            self.document.problems += [Problem((*where, name), text, line=line) for name, line in replaced.items()]

    def _convert_key(self, key: yaml.Node, where: Where) -> str:
        yaml_loader.check_template(key)
        if not isinstance(key, yaml.ScalarNode) or not key.value.isprintable():
            raise YamlError("a key must be a printable string", get_line(key))
        if not self._is_for_helm(where):
            return str(key.value)
        name = yaml_loader.convert_key(key)
        if name != key.value:
            text = f"Helm reads this key as {name}. If it is text, put it in quotes"
            self.document.notes.append(Problem((*where, key.value), text, line=get_line(key)))
        return name

    def _note(self, node: yaml.Node, value: yaml_loader.Scalar, where: Where) -> None:
        """Note a Helm value whose text is lost. Don't quote the value, which may be a secret."""
        if _is_ambiguous(node.value, value):
            number = "an octal number" if _LEADING_ZERO.fullmatch(node.value) and isinstance(value, int) else "a number"
            kind = json.dumps(value) if isinstance(value, bool) else number
            text = f"Helm reads this value as {kind}. If it is text, put it in quotes"
            self.document.notes.append(Problem(where, text, line=get_line(node)))


def _is_ambiguous(text: str, value: yaml_loader.Scalar) -> bool:
    """Return whether a number or a boolean has another spelling than in JSON."""
    return isinstance(value, int | float) and text.lower() != json.dumps(value)


def _disambiguate(text: str, value: yaml_loader.Scalar) -> tuple[yaml_loader.Scalar, str]:
    """Return the value of a plain scalar outside Helm values, and why it may not be what the user intended."""
    if _LEADING_ZERO.fullmatch(text) and not (isinstance(value, int) and abs(value) < 8):  # noqa: PLR2004 - octal
        return text, _OCTAL
    if not _is_ambiguous(text, value):
        return value, ""
    if _RESOLVER.resolve(yaml.ScalarNode, text, (True, False)).endswith(":str"):  # type: ignore[no-untyped-call]
        return text, ""
    return value, _BOOLEAN if isinstance(value, bool) else _NUMBER


STDIN = "-"


def read(  # noqa: PLR0913 - the options of document.read
    path: Path | str,
    example: str,
    is_for_helm: Callable[[Where], bool] = lambda _: False,
    *,
    can_be_empty: bool = False,
    is_text: Callable[[Where], bool] = lambda _: False,
    limits: Limits = LIMITS,
) -> tuple[str, Document]:
    """Read a YAML file, or standard input for ``-``. Return the file's name and content.

    Raise UsageError if the file can't be read, is empty or is not YAML. ``example`` is the default hint.
    """
    name, content = read_bytes(path, example, limits)
    try:
        found = parse_document(content, is_for_helm, is_text=is_text, limits=limits)
    except YamlError as error:
        raise UsageError(error.locate(name), hint=error.hint or example) from None
    if found.data is None and not found.problems and not can_be_empty:
        raise UsageError(f"{name}: the file is empty", hint=example)
    return name, found


def is_app_yaml(data: object) -> bool:
    """Return whether the content of a file is that of an app.yaml rather than a mesh.yaml."""
    return isinstance(data, dict) and "releases" in data and "datacenters" not in data


def create_error(name: str, found: Document, problems: Sequence[Problem], example: str) -> UsageError:
    """Return one error for all problems of a file, with their lines and keys."""
    return create_usage_error(name, sorted(problems, key=found.line), partial(format_problem, name, found), example)


def format_problem(name: str, found: Document, problem: Problem) -> str:
    """Return a problem with its line and key, and with its cause if the value is ambiguous."""
    key = f"{'.'.join(problem.where)}: " if problem.where else ""
    cause = f" ({found.ambiguous[problem.where]})" if problem.where in found.ambiguous else ""
    return f"{name}:{found.line(problem)}: {key}{problem.text}{cause}"


def read_bytes(path: Path | str, example: str, limits: Limits) -> tuple[str, bytes]:
    """Return the name and the content of a file, up to one byte more than the limit. Raise UsageError."""
    name = "standard input" if str(path) == STDIN else str(path)
    try:  # the path may be an endless pipe or device
        if str(path) == STDIN:
            return name, sys.stdin.buffer.read(limits.size + 1)
        with Path(path).open("rb") as file:
            return name, file.read(limits.size + 1)
    except FileNotFoundError as error:
        raise UsageError(f"{name}: file not found", hint=example) from error
    except (OSError, ValueError) as error:
        reason = error.strerror.lower() if isinstance(error, OSError) and error.strerror else str(error)
        raise UsageError(
            f"{name}: can't read the file: {reason}", hint="pass a readable file, or - for standard input"
        ) from error
