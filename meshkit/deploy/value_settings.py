"""Parse ``--set`` and ``--set-string`` like Helm's package strvals."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from meshkit.base.errors import UsageError
from meshkit.base.yaml.yaml_loader import MAX_DEPTH
from meshkit.clusters.backends.client_protocols import Integer

# Helm's limits of a list's index, and of the dots in a key.
MAX_INDEX = 65_536
MAX_LEVELS = 30

INT64 = range(-(2**63), 2**63)
SHORT = range(-999_999, 1_000_000)
"""The floats that templates print without an exponent."""

WORDS = {"true": True, "false": False, "null": None}
HINT = r"use a form such as a.b=1, list={a,b} or list[0].name=a, and write \, for a comma in a value"
_KEY = re.compile(r"((?:\\.|[^\\=\[,.])+)((?:\[\+?[0-9]{1,9}\])*)([.=])", re.DOTALL)
_LIST = re.compile(r"\{((?:\\.|[^\\}])*)\},?", re.DOTALL)
_WORD = re.compile(r"((?:\\.|[^\\,])*)\\?(,?)", re.DOTALL)


class Setting(NamedTuple):
    """A value and its place. A number in the path is the index of a list."""

    path: tuple[str | int, ...]
    value: Any


def parse(text: str, *, as_text: bool = False) -> Iterator[Setting]:
    """Yield the settings in a text such as ``a.b=1,c={x,y}``. Raise UsageError, which never quotes the text."""
    while text:
        path, text = _read_path(text)
        if found := _LIST.match(text):
            yield Setting(path, [_convert(each, as_text=as_text) for each in _split_words(found[1])])
            text = text[found.end() :]
        elif text.startswith("{"):
            raise UsageError("--set: a list must end with }", HINT)
        else:
            word, _, text = _read_word(text)
            yield Setting(path, _convert(word, as_text=as_text))


def apply(values: Mapping[str, Any], settings: Iterable[Setting]) -> dict[str, Any]:
    """Return values with the settings. An index changes one item of a list, and keeps the others."""
    changed = dict(values)
    for path, value in settings:
        changed = _put(changed, path, value)
    return changed


def remove_integers(value: Any) -> Any:
    """Return values in which the numbers of ``--set`` are like those of a file, or texts if they are long."""
    if isinstance(value, Mapping):
        return {key: remove_integers(each) for key, each in value.items()}
    if isinstance(value, list):
        return list(map(remove_integers, value))
    if isinstance(value, Integer):
        return int(value) if int(value) in SHORT else str(value)
    return value


def _read_path(text: str) -> tuple[tuple[str | int, ...], str]:
    """Return the path before the first equals sign, and the text after it."""
    path: list[str | int] = []
    for _ in range(MAX_LEVELS + 1):
        if not (found := _KEY.match(text)):
            raise UsageError("--set: expected KEY=VALUE, such as image.tag=1.2", HINT)
        indexes = list(map(int, re.findall(r"[0-9]+", found[2])))
        path += [_unescape(found[1]), *indexes]
        text = text[found.end() :]
        if max(indexes, default=0) > MAX_INDEX or len(path) > MAX_DEPTH:
            raise UsageError(f"--set: a list is nested too deeply, or its index is above {MAX_INDEX}", HINT)
        if found[3] == "=":
            return tuple(path), text
    raise UsageError(f"--set: a key has more than {MAX_LEVELS} dots", HINT)


def _read_word(text: str) -> tuple[str, str, str]:
    """Partition a text at its first comma without a backslash."""
    found = next(_WORD.finditer(text))
    return _unescape(found[1]), found[2], text[found.end() :]


def _split_words(text: str) -> Iterator[str]:
    comma = ","
    while comma:
        word, comma, text = _read_word(text)
        yield word


def _unescape(text: str) -> str:
    return re.sub(r"\\(.)", r"\1", text, flags=re.DOTALL)


def _convert(word: str, *, as_text: bool) -> Any:
    if as_text:
        return word
    if re.fullmatch(r"0|[1-9][0-9]{0,18}|[-+][0-9]{1,99}", word) and int(word) in INT64:
        return Integer(word)
    return WORDS.get(word.lower(), word)


def _put(old: Any, path: tuple[str | int, ...], value: Any) -> Any:
    if not path:
        return value
    key = path[0]
    if isinstance(key, str):
        mapping = dict(old) if isinstance(old, Mapping) else {}
        return mapping | {key: _put(mapping.get(key), path[1:], value)}
    items = list(old) if isinstance(old, list) else []
    items += [None] * (key + 1 - len(items))
    items[key] = _put(items[key], path[1:], value)
    return items
