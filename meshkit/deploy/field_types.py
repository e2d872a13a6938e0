"""Define the types of values in app.yaml."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from meshkit.base.config import units
from meshkit.base.config.schema_base import convert_null

LABEL = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"
MAX_LABEL_LENGTH = 63


def _parse_duration(value: object) -> float:
    return units.parse_duration(str(value))


def _parse_quantity(value: object) -> float:
    from kubernetes.utils.quantity import parse_quantity  # noqa: PLC0415 - slow to import, and often not needed

    try:
        return float(parse_quantity(str(value)))
    except ArithmeticError:
        raise ValueError(value) from None


def describe_label(length: int) -> Any:
    """Return the field for a name in Kubernetes."""
    return Field(
        pattern=LABEL, max_length=length, description=f"a name of at most {length} lowercase letters, digits and dashes"
    )


Label = Annotated[str, describe_label(MAX_LABEL_LENGTH)]
Text = Annotated[str, Field(pattern=r"^[^\x00-\x1f]+$")]
Seconds = Annotated[float, BeforeValidator(_parse_duration), Field(le=86_400, description="a duration such as 30s")]
Quantity = Annotated[float, BeforeValidator(_parse_quantity), Field(ge=0, description="a quantity such as 2 or 4Gi")]
Values = Annotated[dict[str, Any], BeforeValidator(convert_null), Field(description="a mapping of Helm values")]
Clusters = Annotated[list[Text], Field(min_length=1, description="a list of clusters, such as [aks, eks]")]
Tags = Annotated[dict[str, str], Field(description="a mapping of tags, such as {env: prod}")]
