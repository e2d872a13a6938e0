"""Convert the values of ``--target`` to the fields of a mechanism, as in probes.yaml.

Dots lead into a group, as in ``auth.bearer.env=TOKEN``. A group can be YAML, as in ``checks={json: a, equals: b}``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, get_args, get_origin

from pydantic import TypeAdapter, ValidationError

from meshkit.base.config import config_files
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.yaml.yaml_loader import YamlError
from meshkit.probes import mechanisms, target_json
from meshkit.probes.specs import probe_fields

HELP = "meshkit probe run --help"
REFERENCE = re.compile(r"\{\s*(?:file|env|secret|key):\s")
"""The start of a reference in a field that also takes text. JSON has quotes around its keys."""


def parse_target(mechanism: str, given: Sequence[str]) -> dict[str, Any]:
    """Return the values of ``--target``, converted to the types of the mechanism's fields."""
    kind = mechanisms.get_target_class(mechanism)
    found: dict[str, Any] = {}
    for text in given:
        key = re.split(r"[^\w.-]", text)[0]  # the rest can be a secret
        value = text.removeprefix(f"{key}=")
        if value == text:
            raise UsageError(f"--target {key}: expected KEY=VALUE", hint=_suggest_fields(kind, mechanism))
        if mechanism == "tcp" and key == "starttls":
            raise UsageError("--target starttls: only tls probes have this field", hint="add --mechanism tls")
        if key in ("contains", "matches") and found.get(key) and value:  # the earlier condition must hold too
            value = re.escape(value) if key == "contains" else value
            key = "checks.matches"
        found = _merge(found, _parse(kind, [mechanism], key.split("."), value))
    return found


def _parse(annotation: Any, above: Sequence[str], below: Sequence[str], value: str) -> Any:
    """Return the content of the field at the keys ``above``, in which the keys ``below`` have a value."""
    if get_origin(annotation) is tuple:
        if not below and value.startswith("["):
            return _read_yaml(".".join(above[1:]), value)
        if not below and above[-1] == "headers" and value.startswith("{"):
            return [_read_yaml("headers", value)]
        return [_parse(get_args(annotation)[0], above, below, value)]
    if not below:
        return _convert(".".join(above[1:]), value, annotation)
    name, *rest = below
    if get_origin(annotation) is dict:
        return {name: _parse(get_args(annotation)[1], [*above, name], rest, value)}
    key = ".".join([*above[1:], name])
    group = target_json.find_group(annotation)
    if group is None:
        raise UsageError(f"--target {key}: {above[-1]} has no fields", hint=f"use {'.'.join(above[1:])}=VALUE")
    types = target_json.get_field_types(group)
    if name not in types:
        text = f"--target {key}: {describe_unknown(name, list(types), 'field')}"
        raise UsageError(text, hint=_suggest_fields(group, above[-1]))
    return {name: _parse(types[name], [*above, name], rest, value)}


def _convert(key: str, value: str, annotation: Any) -> Any:
    kind = annotation if get_origin(annotation) is dict else next(iter(get_args(annotation)), annotation)
    if kind is str:
        return _read_yaml(key, value) if target_json.find_group(annotation) and REFERENCE.match(value) else value
    if kind not in (int, float, bool):
        return _read_yaml(key, value) if value.lstrip().startswith(("{", "[")) else value
    try:
        return TypeAdapter(kind).validate_python(value)
    except ValidationError:
        what = {int: "a whole number", bool: "true or false"}.get(kind, "a number")
        raise UsageError(f"--target {key}: expected {what}, not {value}", hint=f"see {HELP}") from None


def _read_yaml(key: str, value: str) -> Any:
    hint = "write {KEY: VALUE, KEY: VALUE}, and put values with brackets, commas or backslashes in single quotes"
    try:
        read = config_files.parse_document(
            value.encode(errors="replace"), is_text=lambda where: probe_fields.is_text((*key.split("."), *where))
        )
    except YamlError:
        raise UsageError(f"--target {key}: the value is not valid YAML", hint) from None
    if read.problems:
        raise UsageError(f"--target {key}: {read.problems[0].text}", hint)
    return read.data


def _merge(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {name: _merge(old.get(name), value) for name, value in new.items()}
    return old + new if isinstance(old, list) and isinstance(new, list) else new


def _suggest_fields(kind: Any, name: str) -> str:
    return f"use a field of {name}: {', '.join(target_json.get_field_types(kind))}"
