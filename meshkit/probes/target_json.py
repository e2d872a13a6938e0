"""Convert the frozen dataclasses of targets and of their groups of options to and from JSON."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from functools import cache
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from meshkit.probes.secret_references import SecretReference

T = TypeVar("T")


@cache
def get_field_types(kind: Any) -> Mapping[str, Any]:
    """Return the types of a dataclass's fields."""
    hints = get_type_hints(kind)
    return {field.name: hints[field.name] for field in fields(kind)}


def find_group(annotation: Any) -> Any:
    """Return the dataclass within a type such as ``Group | None`` or ``tuple[Group, ...]``, or None."""
    return next(filter(is_dataclass, (annotation, *get_args(annotation))), None)


def load(kind: type[T], values: Mapping[str, Any]) -> T:
    """Create a dataclass from a JSON object. Raise ValueError, TypeError or AttributeError if it is invalid."""
    types = get_field_types(kind)  # type: ignore[arg-type]
    if unknown := sorted(set(values) - set(types)):
        raise ValueError(f"unknown field of {getattr(kind, 'mechanism', kind.__name__)}: {', '.join(unknown)}")
    return kind(**{name: _load_value(types[name], value) for name, value in values.items()})


def _load_value(annotation: Any, value: Any) -> Any:
    if get_origin(annotation) is dict:
        return {name: _load_value(get_args(annotation)[1], each) for name, each in value.items()}
    group = find_group(annotation)
    if group is None:
        return tuple(value) if isinstance(value, list) else value
    if get_origin(annotation) is tuple:
        return tuple(load(group, each) for each in value)
    return value if type(value) in get_args(annotation) else load(group, value)


def dump(value: Any) -> Any:
    """Return a field's value for JSON. Groups of options leave out their defaults."""
    if is_dataclass(value):
        given = ((field, getattr(value, field.name)) for field in fields(value))
        return {field.name: dump(each) for field, each in given if each not in (field.default, {})}
    if isinstance(value, dict):
        return {name: dump(each) for name, each in value.items()}
    return tuple(map(dump, value)) if isinstance(value, tuple) else value


def find_references(value: Any, where: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], SecretReference]]:
    """Yield each reference to a secret within a target, after the keys that lead to it."""
    parts: Mapping[Any, Any] = {}
    if isinstance(value, SecretReference):
        yield where, value
    elif is_dataclass(value):
        parts = {field.name: getattr(value, field.name) for field in fields(value)}
    elif isinstance(value, dict):
        parts = value
    elif isinstance(value, tuple):
        parts = dict(enumerate(value))
    for name, part in parts.items():
        yield from find_references(part, (*where, str(name)))
