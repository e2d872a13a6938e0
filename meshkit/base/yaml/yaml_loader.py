"""Read YAML as Helm and kubectl do, within limits.

Both use sigs.k8s.io/yaml, which follows neither YAML 1.1 nor 1.2. Unlike for PyYAML, ``y`` is true, ``1e3`` and
``0o17`` are numbers, and ``1:30`` and dates are strings.

So PyYAML only parses, and this module builds the nodes and gives scalars their types. PyYAML's composer has no limits
and refuses an anchor that is defined twice, and its exceptions quote lines that may contain secrets. libyaml is ten
times as fast as pure Python, but not every PyYAML includes it.
"""

from __future__ import annotations

import base64
import math
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from meshkit.base.files.inputs import MIB, decode, format_size

Scalar = str | int | float | bool | None

TAG = "tag:yaml.org,2002:"
PLAIN = "?"
"""The tag of a scalar without quotes and without a tag, whose text determines its type."""


def _spell(value: Scalar, *words: str) -> dict[str, Scalar]:
    return {form: value for word in words for form in (word, word.title(), word.upper())}


_WORDS: dict[str, Scalar] = {
    **_spell(True, "y", "yes", "true", "on"),  # noqa: FBT003 - a value
    **_spell(False, "n", "no", "false", "off"),  # noqa: FBT003 - a value
    **_spell(None, "", "~", "null"),
    **_spell(math.inf, ".inf", "+.inf"),
    **_spell(-math.inf, "-.inf"),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
}
_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO][0-7]+|(?P<octal>0[0-7]*)|[1-9][0-9]{0,19})")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_FRACTION = re.compile(r"\.[0-9]+(?:_[0-9]+)*(?:[eE][-+]?[0-9]+(?:_[0-9]+)*)?")
_TYPES = {f"{TAG}int": (int,), f"{TAG}float": (int, float), f"{TAG}bool": (bool,), f"{TAG}null": (type(None),)}


def resolve_scalar(text: str) -> Scalar:
    """Return the value of a scalar without quotes."""
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-0123456789" and not _FRACTION.fullmatch(text):
        return text
    digits = text.replace("_", "")
    if found := _INTEGER.fullmatch(digits):
        number = int(digits, 8 if found["octal"] else 0)
        if -(2**63) <= number < (2**63 if digits[0] == "+" else 2**64):
            return number
    return float(digits) if _FLOAT.fullmatch(digits) and math.isfinite(float(digits)) else text


def _parse_scalar(node: yaml.Node) -> Scalar:
    """Return the value of a scalar node. Raise ValueError if the value does not fit its tag, or JSON can't hold it."""
    text: str = node.value
    if node.tag == f"{TAG}binary":
        return base64.b64decode(text.replace("\n", ""), validate=True).decode()
    if node.tag != PLAIN and node.tag not in _TYPES:
        return text
    value = resolve_scalar(text)
    if (node.tag != PLAIN and type(value) not in _TYPES[node.tag]) or (
        isinstance(value, float) and not math.isfinite(value)
    ):
        raise ValueError(node.tag)
    return value


def _format_key(node: yaml.Node) -> str:
    """Return a scalar node as a key in JSON, where ``no`` becomes ``false``. Raise ValueError for null."""
    value = _parse_scalar(node)
    if value is None:
        raise ValueError(node.tag)
    if isinstance(value, float):
        return _format_float32(value)
    return str(value).lower() if isinstance(value, bool) else str(value)


def _format_float32(value: float) -> str:
    """Return the shortest text that identifies a number with 32 bits, as Go's format %g does."""
    try:
        packed = struct.pack("<f", value)
        rounded = struct.unpack("<f", packed)[0]
        digits = next(n for n in range(1, 10) if struct.pack("<f", float(f"{rounded:.{n}g}")) == packed)
    except OverflowError:
        return ".inf" if value > 0 else "-.inf"
    shortest = float(f"{rounded:.{digits}g}")
    return f"{shortest:.{digits - 1}e}" if abs(shortest) >= 1e6 else f"{shortest:.{max(digits, 6)}g}"  # noqa: PLR2004


SAFE: type[yaml.SafeLoader] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

ERRORS = (yaml.YAMLError, ValueError, LookupError, AttributeError, OverflowError)
"""The errors that PyYAML raises for invalid input. For example, ``!!int`` without digits causes an IndexError."""

MAX_DEPTH = 100
_FORBIDDEN = re.compile("[^\t\n\r -~\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
_TOO_DEEP = f"the values are nested too deeply: more than {MAX_DEPTH} levels"
_PASTED_SPACE = re.compile(r"(?:^|[:-])\xa0", re.MULTILINE)
_QUOTE = "put the value in quotes"
_CONFLICT = re.compile(r"^<{7} ", re.MULTILINE)
_ESCAPES = ("escape character", "escape sequence", "hexdecimal number", "hexadecimal number")


@dataclass(frozen=True)
class Limits:
    """The most bytes in a file, and the most keys and values and their characters after expanding aliases."""

    size: int = MIB
    values: int = 100_000
    expanded: int = 8 * MIB


class YamlError(ValueError):
    """A file is not YAML or exceeds a limit. ``text`` never quotes the file. ``line`` is 0 for the whole file."""

    def __init__(self, text: str, line: int = 0, hint: str = "") -> None:
        super().__init__(text)
        self.text = text
        self.line = line
        self.hint = hint

    def locate(self, name: object) -> str:
        """Return the text with the file's name and the line in front of it."""
        return f"{name}:{self.line}: {self.text}" if self.line else f"{name}: {self.text}"


def load(content: bytes, limits: Limits) -> Any:
    """Return the first document as the JSON values that Helm and kubectl read, or None. Raise YamlError."""
    root = next(compose(content, limits), None)
    return None if root is None else _convert(root)


def compose(content: bytes, limits: Limits) -> Iterator[yaml.Node]:
    """Yield the root of each document in UTF-8 or UTF-16. Raise YamlError."""
    if len(content) > limits.size:
        raise YamlError(f"the file is larger than {format_size(limits.size)}")
    checked = _decode(content).encode()  # one emoji makes a str take four bytes for each character
    try:
        yield from _Composer(yaml.parse(checked, SAFE), limits).compose()
    except yaml.MarkedYAMLError as error:
        text = checked.decode()
        raise _explain_foreign_syntax(error, text) or _explain(error, text) from None
    except (yaml.YAMLError, UnicodeError, OverflowError):
        raise YamlError("invalid YAML: an escape sequence is not a character") from None


def _decode(content: bytes) -> str:
    try:
        text = decode(content)
    except UnicodeError:
        raise YamlError("the file is not in UTF-8 or UTF-16", hint="save the file as UTF-8") from None
    if text[:4].count("\0") > 1:
        raise YamlError("the file is binary, UTF-32, or UTF-16 without a byte order mark", 0, "save the file as UTF-8")
    if found := _FORBIDDEN.search(text):
        problem = f"the line contains a character that YAML does not allow: U+{ord(found[0]):04X}"
        raise YamlError(problem, text.count("\n", 0, found.start()) + 1, "remove the character")
    return text.replace("\n\ufeff", "\n")  # each of several joined files can have a byte order mark


def get_line(node: yaml.Node | yaml.Event) -> int:
    """Return the number of the line in which a node starts."""
    return int(node.start_mark.line) + 1 if node.start_mark else 0


def is_merge(key: yaml.Node) -> bool:
    """Return whether a key is the merge key ``<<``."""
    return key.value == "<<" and key.tag in (PLAIN, f"{TAG}merge")


def list_merged(node: yaml.Node) -> list[yaml.Node]:
    """Return the mappings in the value of a merge key. Later ones take precedence. Raise YamlError for other types."""
    merged = node.value[::-1] if isinstance(node, yaml.SequenceNode) else [node]
    if not all(isinstance(each, yaml.MappingNode) for each in merged):
        text = "the merge key << needs a mapping or a list of mappings"
        raise YamlError(text, get_line(node), "use an alias of a mapping, as in <<: *defaults")
    return merged


def convert_scalar(node: yaml.Node) -> Scalar:
    """Return the value of a scalar node. Raise YamlError if it has none in JSON."""
    try:
        return _parse_scalar(node)
    except ValueError:
        raise YamlError("the value has an unknown type or can't be written as JSON", get_line(node), _QUOTE) from None


def check_template(key: yaml.Node) -> None:
    """Raise YamlError if a key is a mapping, which is how YAML reads a placeholder such as ``{{ name }}``."""
    if isinstance(key, yaml.MappingNode):
        text = "a key must be a printable string, but the line looks like a template with {{ }}"
        raise YamlError(text, get_line(key), f"fill in the template first, or {_QUOTE}")


def convert_key(node: yaml.Node) -> str:
    """Return a node as a key in JSON. Raise YamlError if it is null, a list or a mapping."""
    check_template(node)
    try:
        if isinstance(node, yaml.ScalarNode):
            return _format_key(node)
    except ValueError:
        pass
    raise YamlError("a key must be a printable string", get_line(node), "put the key in quotes")


def _convert(node: yaml.Node) -> Any:
    if isinstance(node, yaml.ScalarNode):
        return convert_scalar(node)
    if isinstance(node, yaml.SequenceNode):
        return [_convert(item) for item in node.value]
    found: dict[str, Any] = {}
    for key, value in node.value:
        if is_merge(key):
            for merged in list_merged(value):
                found.update(_convert(merged))
        else:
            found[convert_key(key)] = _convert(value)
    return found


@dataclass
class _Anchor:
    """A node with an anchor, and what each alias adds to the document. ``node`` is None until the node ends."""

    node: yaml.Node | None = None
    values: int = 0
    characters: int = 0
    height: int = 0


class _Composer:
    """Build nodes from the parser's events. Stop at the first event that exceeds a limit."""

    def __init__(self, events: Iterator[yaml.Event], limits: Limits) -> None:
        self._events = events
        self._limits = limits
        self._anchors: dict[str, _Anchor] = {}
        self._values = self._characters = 0

    def compose(self) -> Iterator[yaml.Node]:
        for event in self._events:
            if isinstance(event, yaml.NodeEvent):
                yield self._read(event, 0)[0]

    def _read(self, event: Any, depth: int) -> tuple[yaml.Node, int]:
        """Return the node that starts with an event, and the number of levels in the node."""
        if isinstance(event, yaml.AliasEvent):
            return self._follow(event, depth)
        values = self._values
        characters = self._characters
        anchor = _Anchor() if event.anchor else None
        if anchor:
            self._anchors[event.anchor] = anchor
        node: yaml.Node
        if isinstance(event, yaml.ScalarEvent):
            self._count(event, 1, len(event.value), depth)
            tag = event.tag or (f"{TAG}str" if event.style else PLAIN)
            node = yaml.ScalarNode(tag, event.value, event.start_mark)  # type: ignore[arg-type]
            height = 0
        else:
            node, height = self._read_collection(event, depth + 1)
        if anchor:
            anchor.node = node
            anchor.height = height
            anchor.values = self._values - values
            anchor.characters = self._characters - characters
        return node, height

    def _read_collection(self, start: Any, depth: int) -> tuple[yaml.Node, int]:
        self._count(start, 1, 0, depth)
        items = []
        height = 0
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            item, below = self._read(event, depth)
            items.append(item)
            height = max(height, below)
        if isinstance(start, yaml.SequenceStartEvent):
            return yaml.SequenceNode("", items, start.start_mark), height + 1  # type: ignore[arg-type]
        return yaml.MappingNode("", list(zip(items[::2], items[1::2], strict=True)), start.start_mark), height + 1

    def _follow(self, event: Any, depth: int) -> tuple[yaml.Node, int]:
        anchor = self._anchors.get(event.anchor)
        if anchor is None:
            hint = f"define the anchor with & before this line, or {_QUOTE}"
            raise YamlError("invalid YAML: found undefined alias", get_line(event), hint)
        if anchor.node is None:
            raise YamlError("an alias refers to a value that contains the alias", get_line(event), "remove the alias")
        self._count(event, anchor.values, anchor.characters, depth + anchor.height)
        return anchor.node, anchor.height

    def _count(self, event: yaml.Event, values: int, characters: int, depth: int) -> None:
        self._values += values
        self._characters += characters
        if depth > MAX_DEPTH:
            text = _TOO_DEEP
        elif self._values > self._limits.values:
            text = f"more than {self._limits.values} keys and values, including aliases"
        elif self._characters > self._limits.expanded:
            text = f"aliases expand the file to more than {format_size(self._limits.expanded)}"
        else:
            return
        raise YamlError(text, get_line(event), "remove values or aliases")


def _explain_foreign_syntax(error: yaml.MarkedYAMLError, text: str) -> YamlError | None:
    """Convert a syntax error that Git, a template, a Windows path or a JSON encoder caused."""
    if found := _CONFLICT.search(text):
        line = text.count("\n", 0, found.start()) + 1
        return YamlError("the line starts a merge conflict", line, "resolve the conflict, and remove its markers")
    line = error.problem_mark.line + 1 if error.problem_mark else 0
    if "Unicode character escape" in f"{error.problem}":
        problem = "invalid YAML: an escape sequence is not a character, such as half of a surrogate pair from JSON"
        return YamlError(problem, line, "write the character itself, in UTF-8")
    if any(words in f"{error.problem}" for words in _ESCAPES):
        problem = "invalid YAML: a backslash in double quotes starts an unknown escape sequence"
        return YamlError(problem, line, "put paths and regular expressions in single quotes")
    for mark in filter(None, (error.problem_mark, error.context_mark)):
        if re.search(r"\{[{%]", text[text.rfind("\n", 0, mark.index) + 1 : mark.index + 2]):
            hint = f"fill in the template first, or {_QUOTE}"
            return YamlError("invalid YAML: the line looks like a template", mark.line + 1, hint)
    return None


def _explain(error: yaml.MarkedYAMLError, text: str) -> YamlError:
    """Convert a syntax error."""
    mark = error.problem_mark or error.context_mark
    line = mark.line + 1 if mark else 0
    rest = text[mark.index : mark.index + 3] if mark else ""
    if rest.startswith("\t"):
        return YamlError("YAML does not allow tabs here", line, "indent with spaces")
    if rest == "```":
        return YamlError("the line is a code fence from Markdown", line, "remove the lines that start with ```")
    if found := _PASTED_SPACE.search(text, 0, mark.index + 1 if mark else 0):
        where = text.count("\n", 0, found.start()) + 1
        if where >= line - 1:
            return YamlError("the line contains a non-breaking space (U+00A0)", where, "replace it with a space")
    if "nesting depth" in f"{error.problem}":  # recent versions of libyaml notice this first
        return YamlError(_TOO_DEEP, line, "remove values or aliases")
    # Without libyaml, the reason can quote parts of the file. Keep the names of tokens in <>.
    reason = f"{error.problem or error.context}"
    reason = re.sub(r""" (['"])(?!<).{2,}\1""", "", reason) if SAFE is yaml.SafeLoader else reason
    hint = "check indentation, quotes and colons in this line and the one before it"
    return YamlError(f"invalid YAML: {reason}", line, hint)
