"""Combine the Helm values of a release for one cluster, and keep their secrets out of messages.

``combine`` merges files and mappings. ``--set`` and ``--set-string`` come on top, and are parsed like Helm's package
strvals does. ``resolve`` then replaces the placeholders for the cluster and for environment variables.

Any value can be a secret, and Helm and charts quote values under any name. So ``resolve`` remembers those that look
like secrets, and ``hide_in_errors`` removes all long values from errors.
"""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from meshkit.base.config import config_files, tags
from meshkit.base.config.config_files import Problem
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import merge_values
from meshkit.base.redaction import MIN_SECRET_LENGTH, format_mark, redact, remember
from meshkit.base.yaml.yaml_loader import MAX_DEPTH
from meshkit.clusters.backends.client_protocols import Integer
from meshkit.clusters.cluster import PlainCluster

Values = dict[str, Any]
Layer = Mapping[str, Any] | Path

PLACEHOLDER = re.compile(r"(\$?)\$\{(cluster|env)\.([^{}\s]*)\}")
SECRET_KEY = re.compile(
    r"passw|passphrase|\bpass$|pwd|token|secret|credential|(api|access|private|license)[-_]?key", re.IGNORECASE
)
REFERENCE_KEY = re.compile(r"existing|pullsecrets|keyref|(name|ref|path|file|url|type)$", re.IGNORECASE)
"""Keys that name a secret instead of containing it."""


def combine(layers: Iterable[Layer], note: Callable[[str], object] = lambda _: None) -> Values:
    """Merge values and values files. Later ones take precedence. ``note`` receives the files' repeated keys."""
    combined = Values()
    for layer in layers:
        values = _read_file(layer, note) if isinstance(layer, Path) else layer
        combined = merge_values(combined, values)
    return combined


def from_python(values: Mapping[Any, Any]) -> Values:
    """Return a program's values as a file would contain them, with texts as keys. Raise UsageError."""

    def convert(value: object) -> object:
        if isinstance(value, Mapping):
            return dict(value)
        raise TypeError(f"{type(value).__name__} is not a type of JSON")

    try:
        return dict(json.loads(json.dumps(values, allow_nan=False, default=convert)))
    except (TypeError, ValueError, RecursionError) as error:
        hint = "use only mappings, lists, texts, finite numbers, booleans and None"
        raise UsageError(f"can't pass the values to Helm: {error}", hint) from None


def resolve(values: Values, cluster: PlainCluster, *, placeholders: bool = True) -> Values:
    """Return values with their placeholders replaced, or raise UsageError. Remove secrets from all later messages."""

    def fill(value: Any) -> Any:
        if isinstance(value, Mapping):
            return {key: fill(each) for key, each in value.items()}
        if isinstance(value, list):
            return list(map(fill, value))
        return PLACEHOLDER.sub(partial(_look_up, cluster), value) if isinstance(value, str) else value

    filled = dict(fill(values)) if placeholders else values
    remember(*(text for path, text in list_texts(filled) if is_secret(path)))
    return filled


def describe_placeholders(values: Values) -> Iterator[str]:
    """Yield a line for each value that ``resolve`` changes, without the value."""
    for path, text in list_texts(values):
        if found := dict.fromkeys(each[0] for each in PLACEHOLDER.finditer(text) if not _is_foreign(each)):
            yield f"meshkit replaces {', '.join(found)} in the value {path}. To keep the text, add --no-placeholders"


def list_texts(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the texts in values with their paths.

    An item of a list has its name in the path, as in ``env.TOKEN.value``.
    """
    if isinstance(value, Mapping):
        for key, each in value.items():
            yield from list_texts(each, f"{path}.{key}" if path else key)
    elif isinstance(value, list):
        for number, each in enumerate(value):
            yield from list_texts(each, f"{path}.{each.get('name', number) if isinstance(each, Mapping) else number}")
    elif value and isinstance(value, str):
        yield path, value
    elif isinstance(value, int) and len(str(value)) >= MIN_SECRET_LENGTH:
        yield from ((path, str(value)), (path, re.sub(r"\.?0*e", "e", f"{value:.15e}")))  # also as templates print it


def is_secret(path: str) -> bool:
    """Return whether the path of a value suggests a secret."""
    return bool(SECRET_KEY.search(path)) and not REFERENCE_KEY.search(path)


@contextmanager
def hide_in_errors(values: Values) -> Iterator[None]:
    """Remove all long values from the errors of this block, because Helm and charts quote them under any name."""
    try:
        yield
    except MeshkitError as error:
        error.text = hide(error.text, values)
        error.detail = hide(error.detail, values)
        error.args = (error.text,)
        raise error from None


def hide(message: str, values: Values) -> str:
    """Return a message without secrets and long values."""
    for path, text in sorted(list_texts(values), key=lambda item: -len(item[1])):
        if len(text) >= MIN_SECRET_LENGTH or is_secret(path):
            forms = (text, json.dumps(text)[1:-1], base64.b64encode(text.encode(errors="replace")).decode())
            pattern = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, forms))})(?!\w)")
            message = format_mark(path).join(pattern.split(message))
    return redact(message)


def _read_file(path: Path, note: Callable[[str], object]) -> Values:
    hint = "pass a YAML file with Helm values, such as replicaCount: 2"
    name, found = config_files.read(path, hint, lambda _: True, can_be_empty=True)
    if not isinstance(found.data, dict | None):
        raise config_files.create_error(name, found, [Problem((), "expected a mapping of Helm values")], hint)
    for each in found.problems:
        note(f"{config_files.format_problem(name, found, each)}. As in Helm, the last value counts")
    return found.data or {}


def _is_foreign(found: re.Match[str]) -> bool:
    """Return whether a text has a default, as in ``${env.PORT:5432}``, which only other programs support."""
    is_escaped, kind, name = found.groups()
    return not is_escaped and kind == "env" and ":" in name and name not in os.environ


def _look_up(cluster: PlainCluster, found: re.Match[str]) -> str:
    is_escaped, kind, name = found.groups()
    if _is_foreign(found):
        return found[0]
    if is_escaped:
        return found[0][1:]
    if kind == "env":
        if name not in os.environ:
            raise UsageError(
                f"the values use the environment variable {name}, which is not set",
                f"set the variable, or keep the text with ${found[0]} or --no-placeholders",
            )
        remember(os.environ[name])
        return os.environ[name]
    if name == "name":
        return cluster.name
    if name not in ("cloud", "region") and not name.startswith("tags."):
        raise UsageError(
            f"the values use the unknown placeholder {found[0]}",
            "use cluster.name, cluster.cloud, cluster.region or cluster.tags.NAME, or add --no-placeholders",
        )
    if not (value := cluster.tags.get(tag := name.removeprefix("tags."))):
        hint = f"add the tag to {tags.get_file()}: {cluster.context}: {{{tag}: VALUE}}"
        raise UsageError(f"the values use {found[0]}, but the cluster has no tag {tag}", hint, scope=cluster.name)
    return value


# Helm's limits of a list's index, and of the dots in a key.
MAX_INDEX = 65_536
MAX_LEVELS = 30

INT64 = range(-(2**63), 2**63)
SHORT = range(-999_999, 1_000_000)
"""The floats that templates print without an exponent."""

WORDS = {"true": True, "false": False, "null": None}
SET_HINT = r"use a form such as a.b=1, list={a,b} or list[0].name=a, and write \, for a comma in a value"
_KEY = re.compile(r"((?:\\.|[^\\=\[,.])+)((?:\[\+?[0-9]{1,9}\])*)([.=])", re.DOTALL)
_LIST = re.compile(r"\{((?:\\.|[^\\}])*)\},?", re.DOTALL)
_WORD = re.compile(r"((?:\\.|[^\\,])*)\\?(,?)", re.DOTALL)


class Setting(NamedTuple):
    """A value and its place. A number in the path is the index of a list."""

    path: tuple[str | int, ...]
    value: Any


def parse_settings(text: str, *, as_text: bool = False) -> Iterator[Setting]:
    """Yield the settings in a text such as ``a.b=1,c={x,y}``. Raise UsageError, which never quotes the text."""
    while text:
        path, text = _read_path(text)
        if found := _LIST.match(text):
            yield Setting(path, [_convert(each, as_text=as_text) for each in _split_words(found[1])])
            text = text[found.end() :]
        elif text.startswith("{"):
            raise UsageError("--set: a list must end with }", SET_HINT)
        else:
            word, _, text = _read_word(text)
            yield Setting(path, _convert(word, as_text=as_text))


def apply_settings(values: Mapping[str, Any], settings: Iterable[Setting]) -> dict[str, Any]:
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
            raise UsageError("--set: expected KEY=VALUE, such as image.tag=1.2", SET_HINT)
        indexes = list(map(int, re.findall(r"[0-9]+", found[2])))
        path += [_unescape(found[1]), *indexes]
        text = text[found.end() :]
        if max(indexes, default=0) > MAX_INDEX or len(path) > MAX_DEPTH:
            raise UsageError(f"--set: a list is nested too deeply, or its index is above {MAX_INDEX}", SET_HINT)
        if found[3] == "=":
            return tuple(path), text
    raise UsageError(f"--set: a key has more than {MAX_LEVELS} dots", SET_HINT)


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
