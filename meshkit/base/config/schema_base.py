"""Define common types for schemas of configuration files, and create validation errors.

A field's ``description`` completes the message "expected ...". Pydantic's messages are not shown.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Annotated, Any, ClassVar, get_args

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from pydantic.fields import FieldInfo
from pydantic_core import ErrorDetails, PydanticCustomError

from meshkit.base.config.config_files import MAX_PROBLEMS, Problem, Where
from meshkit.base.config.datacenter_names import LEGAL_NAME, MAX_NAME_LENGTH
from meshkit.base.config.wording import describe_unknown, format_value

_OWN_MESSAGE = "own_message"

Name = Annotated[
    str,
    Field(
        pattern=f"^(?:{LEGAL_NAME.pattern})$",
        description=f"a name of at most {MAX_NAME_LENGTH} lowercase letters, digits and dashes, with a letter or digit "
        "at both ends",
    ),
]
Port = Annotated[int, Field(ge=1, le=65535, description="a port from 1 to 65535")]


class SchemaModel(BaseModel):
    """A mapping with fixed keys. ``expected`` completes the message "expected ..." for other types."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, hide_input_in_errors=True)
    expected: ClassVar[str] = "a mapping"


def convert_null(value: object) -> object:
    """Convert null, which YAML returns for a key with only comments below it, to an empty mapping."""
    return {} if value is None else value


def create_validation_error(text: str) -> PydanticCustomError:
    """Return an error for validators to raise. Its text replaces the message "expected ..."."""
    return PydanticCustomError(_OWN_MESSAGE, "{text}", {"text": text})


def problems(error: ValidationError, root: type[SchemaModel], hidden: Callable[[Where], bool]) -> Iterator[Problem]:
    """Yield the problems of a document with the schema ``root``. Never show values of ``hidden`` keys."""
    for found in error.errors(include_url=False)[: MAX_PROBLEMS + 1]:
        where = tuple(str(part) for part in found["loc"])
        text = _text(found, where, root, hidden)
        if where and hidden(where) and re.search("[:= ]", where[-1]):  # a value in the place of a key
            where = where[:-1]
        yield Problem(where, text, _hint(found))


def _text(found: ErrorDetails, where: Where, root: type[SchemaModel], hidden: Callable[[Where], bool]) -> str:
    kind = found["type"]
    if kind == _OWN_MESSAGE:
        return str(found["ctx"]["text"])
    if kind == "extra_forbidden":
        return describe_unknown(where[-1], list(_keys(_find_schema(root, where[:-1])[0])))
    _, expected = _find_schema(root, where)
    if kind == "missing":
        return f"missing, expected {expected}"
    if kind == "too_long" and isinstance(found["input"], list):
        return f"expected {expected}, but the list has {len(found['input'])} entries"
    value = "" if hidden(where) else f", not {format_value(found['input'])}"
    return f"expected {expected}{value}"


def _hint(found: ErrorDetails) -> str:
    """Return a hint if only quotes or spaces are wrong."""
    kind = found["type"]
    value = found["input"]
    if kind == "extra_forbidden" and value is None and re.match(r"\w+:(?!//)", str(found["loc"][-1])):
        return "put a space after each colon"
    if kind == "string_type" and isinstance(value, int | float):
        return "put the value in quotes"
    is_quoted = isinstance(value, str) and re.fullmatch(r"[1-9][0-9]*|true|false", value)
    return "remove the quotes around the value" if is_quoted and kind in ("int_type", "bool_type") else ""


def _keys(form: type[SchemaModel]) -> dict[str, FieldInfo]:
    """Return the fields by their keys in the document."""
    return {field.alias or name: field for name, field in form.model_fields.items()}


def _find_schema(root: type[SchemaModel], where: Where) -> tuple[type[SchemaModel], str]:
    """Return the schema of a key, or of the nearest parent key that has a schema, and the key's description."""
    form = root
    inner = None
    text = root.expected
    for name in where:
        field = _keys(form).get(name)
        if field:
            inner = _inner(field.annotation)
            text = str(field.description)
            form = inner or form
        elif inner:
            text = inner.expected
    return form, text


def _inner(annotation: Any) -> type[SchemaModel] | None:
    """Return the schema within ``Schema | None``, ``list[Schema]`` or ``dict[str, Schema]``."""
    if isinstance(annotation, type) and issubclass(annotation, SchemaModel):
        return annotation
    return next((form for part in get_args(annotation) if (form := _inner(part))), None)
