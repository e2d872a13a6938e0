"""Create the schema of each probe mechanism from the fields of its class.

Values that look like secrets are rejected, because probes are stored in plain text in every cluster. Errors don't
contain these values.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import MISSING, fields
from functools import cache
from ipaddress import ip_address
from typing import Annotated, Any, get_type_hints

from pydantic import AfterValidator, BeforeValidator, Field, create_model

from meshkit.config.schema_base import Port, SchemaModel, create_validation_error
from meshkit.probes import mechanisms

MAX_TEXT_LENGTH = 4096
MAX_LIST_LENGTH = 64
MAX_NUMBER = 1 << 30
MAX_REDIRECTS = 20
MAX_S = 60.0

UNSHOWN = frozenset({"url", "headers", "body", "greeting", "contains", "matches", "roots"})
"""Fields whose values must not appear in errors."""

_SECRET_NAME = re.compile(
    r"authorization|cookie|passw|secret|token|credential|api[-_]?key|access[-_]?key|private|signature|session|jwt",
    re.IGNORECASE,
)
_SECRET_VALUE = re.compile(r"\b(?:bearer|basic)\s+\S|-----BEGIN [A-Z ]*PRIVATE KEY", re.IGNORECASE)
_LABEL = r"_?[A-Za-z0-9](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9])?"
_HOST = re.compile(rf"{_LABEL}(?:\.{_LABEL})*\.?", re.ASCII)
_CREDENTIALS = re.compile(r"\b[a-z][a-z0-9+.-]*://[^/?#\s]*@", re.IGNORECASE)
_PARAMETER = re.compile(r"[?&;]([^=&;#]*)=")
REFUSAL = "this looks like a secret, which probes must not contain"


def check_secrets(value: Any) -> Any:
    """Return the value. Raise a validation error if it contains a secret."""
    texts = value if isinstance(value, list) else [value]
    for text in texts:
        if isinstance(text, str) and _is_secret(text):
            raise create_validation_error(REFUSAL)
    return value


def is_secret_name(name: str) -> bool:
    """Return whether a header, parameter or key usually has a secret value."""
    return bool(_SECRET_NAME.search(name))


def _is_secret(text: str) -> bool:
    header = text.partition(":")[0] if "://" not in text.partition(" ")[0] else ""
    names = [header if len(header) < len(text) else "", *_PARAMETER.findall(text)]
    return bool(_SECRET_VALUE.search(text) or _CREDENTIALS.search(text) or any(map(is_secret_name, names)))


def _text_of_number(value: Any) -> Any:
    """Convert a number to text, because YAML reads ``version: 2`` as a number."""
    return f"{value:g}" if isinstance(value, int | float) and not isinstance(value, bool) else value


def _check_host(value: str) -> str:
    if ":" in value:
        ip_address(value)
    elif not _HOST.fullmatch(value):
        raise ValueError(value)
    return value


Host = Annotated[
    str,
    AfterValidator(_check_host),
    Field(max_length=253, description="a host name or IP address, without scheme or port"),
]
Seconds = Annotated[float, Field(ge=0, le=MAX_S, allow_inf_nan=False, description=f"seconds from 0 to {MAX_S:g}")]
Texts = Annotated[
    list[Annotated[str, Field(max_length=MAX_TEXT_LENGTH)]],
    AfterValidator(check_secrets),
    Field(max_length=MAX_LIST_LENGTH, description=f"a list of at most {MAX_LIST_LENGTH} strings"),
]
BY_NAME: dict[str, Any] = {
    "host": Host,
    "name": Host,
    "type": Annotated[
        str, Field(pattern=r"^[A-Z][A-Z0-9]{0,14}$", description="a record type such as A, AAAA or SRV, in uppercase")
    ],
    "server": Host,
    "connect_host": Host,
    "port": Port,
    "connect_port": Port,
    "url": Annotated[
        str,
        AfterValidator(check_secrets),
        Field(max_length=MAX_TEXT_LENGTH, pattern=r"^https?://\S+$", description="an http:// or https:// URL"),
    ],
    "version": Annotated[str, BeforeValidator(_text_of_number), Field(description='a version such as "1.1" or 2')],
    "redirects": Annotated[int, Field(ge=0, le=MAX_REDIRECTS, description=f"a whole number from 0 to {MAX_REDIRECTS}")],
    "statuses": Annotated[
        list[Annotated[int, Field(ge=100, le=599)]],
        Field(min_length=1, max_length=MAX_LIST_LENGTH, description="a list of HTTP status codes from 100 to 599"),
    ],
}
"""Types of fields by name, for all mechanisms."""

BY_TYPE: dict[Any, Any] = {
    str: Annotated[
        str,
        AfterValidator(check_secrets),
        Field(max_length=MAX_TEXT_LENGTH, description=f"a string of at most {MAX_TEXT_LENGTH} characters"),
    ],
    int: Annotated[int, Field(ge=0, le=MAX_NUMBER, description=f"a whole number from 0 to {MAX_NUMBER}")],
    float: Seconds,
    bool: Annotated[bool, Field(description="true or false")],
    tuple[str, ...]: Texts,
}


def get_field_types(mechanism: str) -> Mapping[str, Any]:
    """Return the types of a mechanism's fields."""
    kind = mechanisms.get_target_class(mechanism)
    hints = get_type_hints(kind)
    return {field.name: hints[field.name] for field in fields(kind)}


@cache
def create_schema(mechanism: str) -> type[SchemaModel]:
    """Create the schema for a mechanism's settings."""
    kind = mechanisms.get_target_class(mechanism)
    known = get_field_types(mechanism)
    required = [field.name for field in fields(kind) if field.default is MISSING]
    made: dict[str, Any] = {
        name: (BY_NAME.get(name) or BY_TYPE[type_], ... if name in required else None) for name, type_ in known.items()
    }
    model: type[SchemaModel] = create_model(f"{mechanism.capitalize()}Form", __base__=SchemaModel, **made)
    model.expected = f"a mapping with {' and '.join(required)}" if required else "a mapping"
    return model
