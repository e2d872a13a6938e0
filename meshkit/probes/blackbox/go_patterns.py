"""Translate Go's regular expressions (RE2) and templates to Python's."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import pairwise

from meshkit.probes.blackbox.blackbox_files import Section
from meshkit.probes.mechanisms.pattern_checks import compile_pattern

POSIX_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "ascii": r"\x00-\x7f",
    "blank": r"\t ",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\t\n\v\f\r ",
    "upper": "A-Z",
    "word": "0-9A-Za-z_",
    "xdigit": "0-9A-Fa-f",
}
ASCII_CLASSES = {r"\d": "0-9", r"\w": "0-9A-Za-z_", r"\s": r"\t\n\f\r "}
ASCII_ESCAPES = frozenset({r"\d", r"\D", r"\w", r"\W", r"\s", r"\S", r"\b", r"\B"})
"""Escapes that know only ASCII in Go."""

ANCHORS = frozenset({"^", "$", r"\A", r"\z", r"\b", r"\B"})

_ESCAPE = r"\\x\{[0-9A-Fa-f]{1,6}\}|\\."
_IN_CLASS = re.compile(rf"\[:\^?[a-z]+:\]|{_ESCAPE}|.", re.DOTALL)
_TOKEN = re.compile(
    rf"\\Q.*?(?:\\E|\Z)|{_ESCAPE}|\[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]\\])*+\]"
    r"|\(\?[imsU]*(?:-[imsU]+)?[:)]|\(\?<(?=\w)|\{,|.",
    re.DOTALL,
)
_FLAGS = re.compile(r"\(\?([imsU]*)(?:-([imsU]+))?([:)])")
_REFERENCE = re.compile(r"\$(?:(\$)|\{(\w+)\}|(\w+))", re.ASCII)


@dataclass
class _Group:
    """An open group. Python needs further groups, the ``scopes``, for flags that Go accepts anywhere."""

    is_multiline: bool = False
    scopes: list[str] = field(default_factory=list)


class _Translator:
    """Translates the tokens of one expression. Without ``has_lines``, the text has no line breaks."""

    def __init__(self, pattern: str, *, has_lines: bool) -> None:
        self._tokens = _TOKEN.findall(pattern)
        self._has_lines = has_lines
        self._groups = [_Group()]
        self._folds_unicode = not pattern.isascii() and bool(re.search(r"\(\?[msU]*i", pattern))
        self._needs_ascii = False

    def translate(self) -> str:
        """Return the expression in Python's syntax."""
        parts = [self._convert(token, is_first=not place) for place, token in enumerate(self._tokens)]
        for place, (token, following) in enumerate(pairwise(self._tokens)):
            if token in ANCHORS and following in "*+?{":  # as in ^+OK of blackbox_exporter's own module pop3s_banner
                parts[place] = f"(?:{parts[place]})"
        return "(?a)" * self._needs_ascii + "".join(parts) + ")" * len(self._groups[0].scopes)

    def _convert(self, token: str, *, is_first: bool) -> str:
        group = self._groups[-1]
        if flags := _FLAGS.fullmatch(token):
            return self._set_flags(*flags.groups(""), is_first=is_first)
        if token in ("(", "(?<"):
            self._groups.append(_Group(group.is_multiline))
        elif token == ")" and len(self._groups) > 1:  # noqa: S105 - not a password
            self._groups.pop()
        simple = {
            "(?<": "(?P<",
            ")": ")" * (1 + len(group.scopes)),
            "|": f"{')' * len(group.scopes)}|{''.join(group.scopes)}",
            "$": r"\Z" if self._has_lines and not group.is_multiline else "$",  # Python's $ skips a last line break
            "{,": r"\{,",
        }
        if token in simple:
            return simple[token]
        if token.startswith("[") and len(token) > 1:
            return f"[{''.join(map(self._convert_in_class, _IN_CLASS.findall(token[1:-1])))}]"
        if token in ASCII_ESCAPES and self._folds_unicode:  # the flag a would end that
            return f"(?a:{token})"
        return self._convert_escape(token)

    def _set_flags(self, added: str, removed: str, end: str, *, is_first: bool) -> str:
        added = added.replace("U", "")  # it only makes repetitions lazy
        removed = removed.replace("U", "")
        start = f"(?{added}{'-' * bool(removed)}{removed}:"
        is_multiline = "m" not in removed and ("m" in added or self._groups[-1].is_multiline)
        if end == ":":
            self._groups.append(_Group(is_multiline))
            return start
        self._groups[-1].is_multiline = is_multiline
        if is_first and added and not removed:
            return f"(?{added})"
        self._groups[-1].scopes.append(start)
        return start

    def _convert_in_class(self, token: str) -> str:
        if token.startswith("[:"):
            if token[2:-2] not in POSIX_CLASSES:
                raise ValueError(f"meshkit's expressions lack {token}")
            return POSIX_CLASSES[token[2:-2]]
        if self._folds_unicode and token in ASCII_CLASSES:
            return ASCII_CLASSES[token]
        return r"\[" if token == "[" else self._convert_escape(token)  # noqa: S105 - not a password

    def _convert_escape(self, token: str) -> str:
        self._needs_ascii |= token in ASCII_ESCAPES
        if token.startswith(r"\Q"):
            return re.escape(token[2:].removesuffix(r"\E"))
        if token.startswith(r"\x{"):
            return re.escape(chr(int(token[3:-1], 16)))
        if token in (r"\p", r"\P", r"\C"):
            raise ValueError(f"meshkit's expressions lack {token}")
        return {r"\z": r"\Z", "\n": r"\n", "\b": r"\x08"}.get(token, token)


def translate(pattern: str, *, has_lines: bool = True) -> str:
    """Return an expression that matches the same texts in Python. Raise ValueError if there is none."""
    translated = _Translator(pattern, has_lines=has_lines).translate()
    compile_pattern("the text", translated)
    return translated


def read(section: Section, *, has_lines: bool = False) -> str | None:
    """Return the translation of a value. Report an omission and return None if there is none."""
    try:
        return translate(section.get_text(), has_lines=has_lines)
    except ValueError as error:
        section.omit(f"not imported: {error}")
        return None


def expand(template: str, pattern: re.Pattern[str], get_group: Callable[[int], str]) -> str:
    """Replace ``$1``, ``${name}`` and ``$$`` as Go does. An unknown group is empty."""

    def replace(found: re.Match[str]) -> str:
        if found[1]:
            return "$"
        name = found[2] or found[3]
        number = int(name[:9]) if name.isdigit() else pattern.groupindex.get(name, -1)
        return get_group(number) if 0 <= number <= pattern.groups else ""

    return _REFERENCE.sub(replace, template)
