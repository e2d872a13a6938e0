"""Combine the Helm values of a release for one cluster, and keep their secrets out of messages."""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial, reduce
from pathlib import Path
from typing import Any

from meshkit.config import file, tags
from meshkit.config.helm_values import merge
from meshkit.config.problem import Problem
from meshkit.errors import MeshkitError, UsageError
from meshkit.fleet.cluster import PlainCluster
from meshkit.redaction.known_secrets import MIN_LENGTH
from meshkit.redaction.messages import format_mark, remember

Values = dict[str, Any]
Layer = Mapping[str, Any] | Path

PLACEHOLDER = re.compile(r"(\$?)\$\{(cluster|env)\.([^{}\s]*)\}")
SECRET_KEY = re.compile(
    r"passw|passphrase|\bpass$|pwd|token|secret|credential|(api|access|private|license)[-_]?key", re.IGNORECASE
)
REFERENCE_KEY = re.compile(r"existing|pullsecrets|keyref|(name|ref|path|file|url|type)$", re.IGNORECASE)
"""Keys that name a secret instead of containing it."""


def combine(layers: Iterable[Layer]) -> Values:
    """Merge values and values files. Later ones take precedence."""
    return reduce(merge, (_read_file(each) if isinstance(each, Path) else each for each in layers), Values())


def parse_settings(text: str, *, as_text: bool = False) -> Values:
    """Parse ``a.b=1,c=x`` like Helm's ``--set``, without its lists. A backslash protects a dot or a comma."""
    found: Values = {}
    for part in re.split(r"(?<!\\),", text):
        path, equals, word = part.replace("\\,", ",").partition("=")
        keys = [key.replace("\\.", ".") for key in re.split(r"(?<!\\)\.", path)]
        if not equals or not all(keys) or "[" in path or word.startswith("{"):
            raise UsageError(
                "--set: expected KEY=VALUE, such as image.tag=1.2", "put lists into a file, and pass it with --values"
            )
        # Helm reads the numbers in values as floats, which templates print with an exponent from a million on.
        is_typed = not as_text and re.fullmatch(r"true|false|null|0|-?[1-9][0-9]{0,5}", word.lower())
        value: Any = json.loads(word.lower()) if is_typed else word
        found = merge(found, reduce(lambda inner, key: {key: inner}, reversed(keys), value))
    return found


def resolve(values: Values, cluster: PlainCluster) -> Values:
    """Return values without placeholders, or raise UsageError. Remove their secrets from all later messages."""

    def fill(value: Any) -> Any:
        if isinstance(value, Mapping):
            return {key: fill(each) for key, each in value.items()}
        if isinstance(value, list):
            return list(map(fill, value))
        return PLACEHOLDER.sub(partial(_look_up, cluster), value) if isinstance(value, str) else value

    filled = dict(fill(values))
    remember(*(text for path, text in list_texts(filled) if is_secret(path)))
    return filled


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
    elif type(value) is int and len(str(value)) >= MIN_LENGTH:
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
        for path, text in sorted(list_texts(values), key=lambda item: -len(item[1])):
            if len(text) >= MIN_LENGTH or is_secret(path):
                forms = (text, json.dumps(text)[1:-1], base64.b64encode(text.encode(errors="replace")).decode())
                pattern = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, forms))})(?!\w)")
                error.text, error.detail = (
                    format_mark(path).join(pattern.split(each)) for each in (error.text, error.detail)
                )
        error.args = (error.text,)
        raise error from None


def _read_file(path: Path) -> Values:
    hint = "pass a YAML file with Helm values, such as replicaCount: 2"
    name, found = file.read(path, hint, lambda _: True, can_be_empty=True)
    if found.problems or not isinstance(found.data, dict | None):
        raise file.create_error(name, found, found.problems or [Problem((), "expected a mapping of Helm values")], hint)
    return found.data or {}


def _look_up(cluster: PlainCluster, found: re.Match[str]) -> str:
    is_escaped, kind, name = found.groups()
    if is_escaped:
        return found[0][1:]
    if kind == "env":
        if name not in os.environ:
            raise UsageError(
                f"the values use the environment variable {name}, which is not set",
                f"set the variable, or keep the text with ${found[0]}",
            )
        remember(os.environ[name])
        return os.environ[name]
    if name == "name":
        return cluster.name
    if name not in ("cloud", "region") and not name.startswith("tags."):
        raise UsageError(
            f"the values use the unknown placeholder {found[0]}",
            "use cluster.name, cluster.cloud, cluster.region or cluster.tags.NAME",
        )
    if not (value := cluster.tags.get(tag := name.removeprefix("tags."))):
        hint = f"add the tag to {tags.get_file()}: {cluster.context}: {{{tag}: VALUE}}"
        raise UsageError(f"the values use {found[0]}, but the cluster has no tag {tag}", hint, scope=cluster.name)
    return value
