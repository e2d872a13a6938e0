"""Combine the Helm values of a release for one cluster, and keep their secrets out of messages."""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from meshkit.base.config import config_files, tags
from meshkit.base.config.config_files import Problem
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import merge_values
from meshkit.base.redaction import MIN_SECRET_LENGTH, format_mark, redact, remember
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
