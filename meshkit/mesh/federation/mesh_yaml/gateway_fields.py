"""Define the types of the keys in mesh.yaml for a mesh gateway's public Service."""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field

from meshkit.base.config.schema_base import convert_null, create_validation_error
from meshkit.base.redaction import shorten

MAX_HOSTNAME_LENGTH = 253
_HOSTNAME = re.compile(r"(?!-)[a-z0-9-]{1,63}(?<!-)(\.(?!-)[a-z0-9-]{1,63}(?<!-))+\.?")
_ANNOTATION = re.compile(r"([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")


def check_range(value: str) -> str:
    """Accept a CIDR in its canonical form."""
    try:
        found = ipaddress.ip_network(value, strict=False)
    except ValueError:
        raise create_validation_error(f'expected a CIDR such as 203.0.113.0/24, not "{shorten(value, 60)}"') from None
    if "/" not in value or str(found) != value.lower():
        raise create_validation_error(f'invalid CIDR "{value}", did you mean {found}?')
    return value


def _check_address(value: str) -> str:
    """Accept an IP address or host name that other clusters can reach, without a port."""
    if not value:
        return value
    try:
        found = ipaddress.ip_address(value)
    except ValueError:
        last = value.rstrip(".").rpartition(".")[2]  # only digits: an incomplete IP address
        if len(value) <= MAX_HOSTNAME_LENGTH and _HOSTNAME.fullmatch(value) and not last.isdigit():
            return value
        raise ValueError(value) from None
    if found.is_loopback or found.is_unspecified or found.is_multicast:
        raise create_validation_error(f"other clusters can't reach {value}")
    return value


def _check_annotations(value: dict[str, str]) -> dict[str, str]:
    wrong = next((key for key in value if not _ANNOTATION.fullmatch(key)), None)
    if wrong is not None:
        raise create_validation_error(f'invalid annotation name "{shorten(wrong, 60)}"')
    return value


Internal = Annotated[bool, Field(description="true or false")]
SourceRanges = Annotated[
    list[Annotated[str, AfterValidator(check_range), Field(description="a CIDR such as 203.0.113.0/24")]],
    Field(description="a list of CIDRs such as 203.0.113.0/24"),
]
Annotations = Annotated[
    dict[str, str],
    BeforeValidator(convert_null),
    AfterValidator(_check_annotations),
    Field(description="a mapping of annotations to strings"),
]
Address = Annotated[
    str,
    AfterValidator(_check_address),
    Field(description="an IP address or a lowercase host name with a domain, without a port"),
]
