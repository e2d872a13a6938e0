"""Validate probes.yaml against a schema."""

from __future__ import annotations

from functools import cache
from typing import Annotated, Any, ClassVar, Literal

from pydantic import AfterValidator, BeforeValidator, Field, ValidationError, create_model

from meshkit.base.config import units
from meshkit.base.config.config_files import Problem, Where
from meshkit.base.config.datacenter_names import MAX_NAME_LENGTH
from meshkit.base.config.schema_base import Name, SchemaModel, create_validation_error, problems
from meshkit.base.config.wording import describe_unknown
from meshkit.base.redaction import shorten
from meshkit.probes.evaluation import expect as expectations
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.mechanisms import NAMES
from meshkit.probes.outages.outage_settings import MAX_NEARBY, RESOLVE_AFTER_S, Webhook
from meshkit.probes.probe import DEFAULT_INTERVAL_S, DEFAULT_TIMEOUT_S, MAX_RETRIES, parse_labels
from meshkit.probes.probe_spec import LAYER_PROBES, SERVICE
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.specs import probe_fields
from meshkit.probes.specs.probe_fields import is_expected_secret

MECHANISMS = tuple(name for name in NAMES if name != "echo")
"""The mechanisms that an entry can use. ``echo`` is only for probes of the mesh layer."""

KINDS = (LAYER_PROBES, SERVICE, *MECHANISMS)
MAX_ENTRIES = 2500
MAX_NAMES = 100
MIN_EVERY_S = 0.1
MAX_EVERY_S = 86400.0
MIN_TIMEOUT_S = 0.01
MAX_TIMEOUT_S = 60.0
MIN_RESOLVE_S = 30.0
MAX_RESOLVE_S = 3600.0
ALL = "all"


def _to_list(value: Any) -> Any:
    """Convert ``from: aks`` to ``from: [aks]``."""
    return [value] if isinstance(value, str) else value


def _parse_layers(value: Any) -> list[str]:
    if value == ALL:
        return list(LAYERS)
    layers = _to_list(value)
    if not isinstance(layers, list) or not layers or not all(isinstance(layer, str) for layer in layers):
        raise ValueError(value)
    for layer in layers:
        if layer not in LAYERS:
            raise create_validation_error(
                f'"{shorten(layer, MAX_NAME_LENGTH)}": {describe_unknown(layer, [*LAYERS, ALL], "layer")}'
            )
    return layers


def _parse_conditions(value: Any) -> tuple[str, ...]:
    texts = _to_list(value)
    if not isinstance(texts, list) or not texts or not all(isinstance(text, str) for text in texts):
        raise ValueError(value)
    try:
        return tuple(condition.text for text in texts for condition in expectations.parse(text))
    except ValueError as error:
        raise create_validation_error(str(error)) from None


def _check_labels(value: dict[str, str]) -> dict[str, str]:
    try:
        parse_labels(value)
    except ValueError as error:
        raise create_validation_error(str(error)) from None
    probe_fields.check_secrets([f"{name}: {text}" for name, text in value.items()], is_expected_secret)
    return value


def _duration(least_s: float, most_s: float) -> Any:
    def parse_duration(value: Any) -> float:
        seconds = units.parse_duration(value) if isinstance(value, str) else -1.0
        if not least_s <= seconds <= most_s:
            raise ValueError(value)
        return seconds

    bounds = f"from {units.format_duration(least_s)} to {units.format_duration(most_s)}"
    return Annotated[
        Any,
        AfterValidator(parse_duration),
        Field(description=f"a duration {bounds}"),
    ]


Datacenters = Annotated[
    list[str],
    BeforeValidator(_to_list),
    Field(min_length=1, max_length=MAX_NAMES, description="a list of datacenters"),
]
Service = Annotated[
    str,
    Field(
        pattern=r"^[a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$",
        description="a service name of at most 63 letters, digits and dashes, with a letter or digit at both ends",
    ),
]


class ProbeSchema(SchemaModel):
    """An entry in the list ``probes`` of probes.yaml, without the keys for mechanisms."""

    expected: ClassVar[str] = "a mapping with a name and what to probe"

    name: Name
    layers: Annotated[
        Any, AfterValidator(_parse_layers), Field(description=f"{ALL} or a list of layers: {', '.join(LAYERS)}")
    ] = None
    service: Service = ""
    as_: Annotated[Service, Field(alias="as")] = ""
    from_: Annotated[Datacenters, Field(alias="from")] = Field([])
    to: Datacenters = Field([])
    by: Annotated[Literal["node", "zone"], Field(description="node or zone")] = ""  # type: ignore[assignment]
    every: _duration(MIN_EVERY_S, MAX_EVERY_S) = DEFAULT_INTERVAL_S  # type: ignore[valid-type]
    timeout: _duration(MIN_TIMEOUT_S, MAX_TIMEOUT_S) = DEFAULT_TIMEOUT_S  # type: ignore[valid-type]
    expect: Annotated[
        Any, AfterValidator(_parse_conditions), Field(description="expectations such as p99<120ms, loss<0.1%")
    ] = ()
    retries: Annotated[int, Field(ge=0, le=MAX_RETRIES, description=f"a whole number from 0 to {MAX_RETRIES}")] = 0
    labels: Annotated[
        dict[str, str], AfterValidator(_check_labels), Field(description="a mapping with strings, such as {team: shop}")
    ] = Field({})


class SecretSchema(SchemaModel):
    """A reference to a secret."""

    expected: ClassVar[str] = "a reference such as {secret: NAME, key: KEY}, because the value is a secret"
    secret: probe_fields.SecretName
    key: probe_fields.SecretKey


class WebhookSchema(SchemaModel):
    """The key ``webhook`` of probes.yaml."""

    expected: ClassVar[str] = "a mapping with url and format"
    url: Annotated[SecretSchema, Field(description=SecretSchema.expected)]
    format: Annotated[Literal["slack", "alertmanager"], Field(description="slack or alertmanager")]
    resolve_after: _duration(MIN_RESOLVE_S, MAX_RESOLVE_S) = RESOLVE_AFTER_S  # type: ignore[valid-type]
    warnings: Annotated[bool, Field(description="true or false")] = True

    def convert(self) -> Webhook:
        """Return the webhook."""
        url = SecretReference(secret=self.url.secret, key=self.url.key)
        return Webhook(url, self.format, resolve_after_s=self.resolve_after, warnings=self.warnings)


class ScheduleSchema(SchemaModel):
    """The keys of probes.yaml in addition to ``probes``."""

    webhook: Annotated[WebhookSchema, Field(description=WebhookSchema.expected)] = None  # type: ignore[assignment]
    nearby: Annotated[
        list[Annotated[str, Field(pattern=r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$")]],
        BeforeValidator(_to_list),
        Field(max_length=MAX_NEARBY, description=f"a list of at most {MAX_NEARBY} names such as kube-system"),
    ] = None  # type: ignore[assignment]


def parse(data: Any) -> tuple[Any, list[Problem]]:
    """Return the parsed document, or None and its problems."""
    root = _create_root()
    try:
        return root.model_validate(data), []
    except ValidationError as error:
        return None, list(problems(error, root, _is_secret))


@cache
def _create_root() -> type[SchemaModel]:
    """Create the schema of the whole document. This imports every mechanism."""
    targets: dict[str, Any] = {}
    for name in MECHANISMS:
        form = probe_fields.create_schema(name)
        targets[name] = (form, Field(None, description=form.expected))
    entry = create_model("ProbeForm", __base__=ProbeSchema, **targets)
    listed: Any = Annotated[list[entry], Field(min_length=1, max_length=MAX_ENTRIES)]  # type: ignore[valid-type]
    about = f"a list of 1 to {MAX_ENTRIES} entries, each with a name and what to probe"
    whole: dict[str, Any] = {"probes": (listed, Field(description=about))}
    root = create_model("ProbesForm", __base__=ScheduleSchema, **whole)
    root.expected = "the key probes with a list"
    return root


def _is_secret(where: Where) -> bool:
    """Return whether a value may contain a secret."""
    return bool(set(where) & {"webhook", *probe_fields.UNSHOWN}) or where[-1:] in {(name,) for name in MECHANISMS}
