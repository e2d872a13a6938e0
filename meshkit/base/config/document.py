"""Parse a configuration file into plain values with their line numbers.

Helm values mean what they mean to Helm. Elsewhere, keys are strings, so that ``no`` can be a datacenter, and a value
is a number or a boolean only if it is one for Helm and in YAML 1.1. Duplicate keys are problems everywhere.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import yaml

from meshkit.base.config.problem import Problem, Where
from meshkit.base.yaml import loader as yaml_loader
from meshkit.base.yaml import scalars as yaml_scalars
from meshkit.base.yaml.loader import YamlError, get_line

LIMITS = yaml_loader.Limits()

_TAGS = {yaml_scalars.PLAIN, "!"} | {
    f"{yaml_scalars.TAG}{name}" for name in ("str", "int", "float", "bool", "null", "timestamp", "binary")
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


def read(
    content: bytes,
    is_for_helm: Callable[[Where], bool] = lambda _: False,
    *,
    is_text: Callable[[Where], bool] = lambda _: False,
    limits: yaml_loader.Limits = LIMITS,
) -> Document:
    """Parse the content of a file. Raise YamlError.

    ``is_for_helm`` selects the keys that hold Helm values, and ``is_text`` those whose values stay as they are typed.
    """
    roots = (
        root for root in yaml_loader.compose(content, limits) if (root.tag, root.value) != (yaml_scalars.PLAIN, "")
    )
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
        if node.tag == yaml_scalars.PLAIN and node.value and self._is_text(where):
            return node.value
        value = yaml_loader.convert_scalar(node)
        if node.tag != yaml_scalars.PLAIN:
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

    def _note(self, node: yaml.Node, value: yaml_scalars.Scalar, where: Where) -> None:
        """Note a Helm value whose text is lost. Don't quote the value, which may be a secret."""
        if _is_ambiguous(node.value, value):
            number = "an octal number" if _LEADING_ZERO.fullmatch(node.value) and isinstance(value, int) else "a number"
            kind = json.dumps(value) if isinstance(value, bool) else number
            text = f"Helm reads this value as {kind}. If it is text, put it in quotes"
            self.document.notes.append(Problem(where, text, line=get_line(node)))


def _is_ambiguous(text: str, value: yaml_scalars.Scalar) -> bool:
    """Return whether a number or a boolean has another spelling than in JSON."""
    return isinstance(value, int | float) and text.lower() != json.dumps(value)


def _disambiguate(text: str, value: yaml_scalars.Scalar) -> tuple[yaml_scalars.Scalar, str]:
    """Return the value of a plain scalar outside Helm values, and why it may not be what the user intended."""
    if _LEADING_ZERO.fullmatch(text) and not (isinstance(value, int) and abs(value) < 8):  # noqa: PLR2004 - octal
        return text, _OCTAL
    if not _is_ambiguous(text, value):
        return value, ""
    if _RESOLVER.resolve(yaml.ScalarNode, text, (True, False)).endswith(":str"):  # type: ignore[no-untyped-call]
        return text, ""
    return value, _BOOLEAN if isinstance(value, bool) else _NUMBER
