"""Validate probes.yaml against a schema. The part for each mechanism follows from the fields of its class.

Values that look like secrets are rejected, because probes are stored in plain text in every cluster. Errors don't
contain these values. Text that only mentions a credential is accepted, such as the prompt "Password:".
"""

from __future__ import annotations

import base64
import re
import warnings
from collections.abc import Callable, Mapping
from dataclasses import MISSING, fields
from functools import cache, partial
from ipaddress import ip_address
from typing import Annotated, Any, ClassVar, Literal, get_args, get_origin

from pydantic import AfterValidator, BeforeValidator, Field, TypeAdapter, ValidationError, WrapValidator, create_model
from pydantic.fields import FieldInfo

from meshkit.base.config import units
from meshkit.base.config.config_files import Problem, Where
from meshkit.base.config.datacenter_names import MAX_NAME_LENGTH
from meshkit.base.config.schema_base import Name, Port, SchemaModel, create_validation_error, problems
from meshkit.base.config.wording import describe_unknown
from meshkit.base.redaction import shorten
from meshkit.probes import mechanisms, target_json
from meshkit.probes.evaluation import expect as expectations
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.mechanisms import NAMES
from meshkit.probes.outages.outage_settings import MAX_NEARBY, RESOLVE_AFTER_S, Webhook
from meshkit.probes.probe import DEFAULT_INTERVAL_S, DEFAULT_TIMEOUT_S, MAX_RETRIES, parse_labels
from meshkit.probes.probe_spec import LAYER_PROBES, SERVICE
from meshkit.probes.reasons import format_one_line
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport import host_names
from meshkit.probes.transport.searches import format_json_value

_WORDS = (
    r"authorization|cookie|passw(?:or)?d?|secret|token|credential|(?:api|access|private)[-_]?key|signature|session|jwt"
)
_SECRET_NAME = re.compile(rf"(?:{_WORDS})s?(?:[-_]?(?:id|key|value|hash|\d))*$", re.IGNORECASE)
"""Names such as X-Api-Key or JSESSIONID. Any value is secret, unless it is a state."""

_RELATED_NAME = re.compile(rf"{_WORDS}|private", re.IGNORECASE)
"""Names such as sessionStore or X-Token-Prod. Only a value that looks random is secret."""

_KEY_NAME = re.compile(r"(?:^|[-_. ])(?:key|sig|code|auth|pwd|pass|access|appid|sid)$", re.IGNORECASE)
"""Names such as Ocp-Apim-Subscription-Key, which are secret if the value looks random."""

_PUBLIC_NAME = re.compile(r"idempotency|websocket|cache|partition|routing|public", re.IGNORECASE)

_STATE = re.compile(r"|[01]|true|false|null|none|yes|no|on|off|up|down|ok|healthy|valid|(?:en|dis)abled", re.IGNORECASE)
_KEY_OR_LOGIN = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY|[a-z0-9]://[^/?#\s]*@", re.IGNORECASE)
_SCHEME = re.compile(r"\b(bearer|basic)\s+([\w.~+/-]+)", re.IGNORECASE)
_FIELD = re.compile(r"""[\s{\["']*+([\w .-]++)["']?\s*:(?!//)[\s"']*((?:\$\{secret\}|[^"',}\n])*)""")
_INNER_FIELD = re.compile(r"""["'<]([\w.-]++)(?:["']\s*+:\s*+["']|>)([^"'<\n]*)""")
"""A string in JSON, or an element of XML."""
_TOKEN_IN_PATH = re.compile(r"/bot\d+:[\w-]{8}|/services/T\w+/B\w+/\w{12}|/api/webhooks/\d+/[\w-]{12}")
"""The URLs of Telegram's bots, and of the webhooks of Slack and Discord."""
_PARAMETER = re.compile(r"(?:[?&;]|^(?=[\w.-]++=))([^=?&;#]*)=([^&;#]*)")
_RANDOM = re.compile(r"(?=[\w.~+/%-]*\d)(?=[\w.~+/%-]*[a-z])[\w.~+/%-]{12}|[\w.~+/%-]{24}", re.IGNORECASE)
_LOGIN_COMMAND = re.compile(
    r"^(?:PASS|\S+ LOGIN \S+|AUTH(?! (?:TLS|SSL|LOGIN|PLAIN)\r?$)) \S", re.IGNORECASE | re.MULTILINE
)
"""The commands with which FTP, POP3, IRC, IMAP, SMTP and Redis send a password."""


def is_spoken_secret(text: str) -> bool:
    """Return whether the text of a conversation contains a credential. A line with the placeholder doesn't."""
    lines = [line for line in text.split("\n") if "${secret}" not in line]
    return any(_LOGIN_COMMAND.search(line) or is_sent_secret(line) for line in lines)


def is_sent_secret(text: str) -> bool:
    """Return whether a URL, header or body contains a credential."""
    if cookies := re.fullmatch(r"cookie\s*:((?:[^=;]+=[^;]*(?:;|$))+)\s*", text, re.IGNORECASE):
        pairs = _find_pairs(f";{cookies[1]}")
        return any(_is_secret_pair(name, value) or _RANDOM.search(value) for name, value in pairs)
    named = any(_is_secret_pair(name, value) for name, value in _find_pairs(text))
    return named or bool(_TOKEN_IN_PATH.search(text)) or is_expected_secret(text)


def is_expected_secret(text: str) -> bool:
    """Return whether text that a response must contain has a credential. Names alone don't count, as in "Password:"."""
    return bool(
        _KEY_OR_LOGIN.search(text)
        or any(_is_credential(scheme, value) for scheme, value in _SCHEME.findall(text))
        or any(_RELATED_NAME.search(name) and _RANDOM.search(value) for name, value in _find_pairs(text))
    )


def _is_secret_pair(name: str, value: str) -> bool:
    if "${secret}" in value:
        return False
    if _SECRET_NAME.search(name):
        return not _STATE.fullmatch(value)
    return bool(_KEY_NAME.search(name) and _RANDOM.search(value) and not _PUBLIC_NAME.search(name))


def _find_pairs(text: str) -> list[tuple[str, str]]:
    """Return the names and values of a leading ``name: value``, of fields in JSON or XML, and of all parameters."""
    field = _FIELD.match(text)
    pairs = [*([field.groups()] if field else []), *_INNER_FIELD.findall(text), *_PARAMETER.findall(text)]
    return [(name.strip(), value.strip()) for name, value in pairs]


def _is_credential(scheme: str, value: str) -> bool:
    """Return whether the word after Bearer or Basic is a credential instead of prose."""
    if scheme.lower() == "bearer":
        return bool(_RANDOM.search(value)) or not re.fullmatch(r"[A-Za-z][a-z-]*\.?|[A-Z]+", value)
    try:
        login = base64.b64decode(f"{value}==").decode()
    except ValueError:
        login = ""
    return (":" in login and login.isprintable()) or bool(_RANDOM.search(value))


MAX_TEXT_LENGTH = 4096
MAX_ROOTS_LENGTH = 32768
MAX_LIST_LENGTH = 64
MAX_NUMBER = 1 << 30
MAX_REDIRECTS = 20
MAX_S = 60.0

UNSHOWN = frozenset(
    {"url", "headers", "body", "greeting", "contains", "matches", "roots", "auth", "client", "route", "steps", "checks"}
) | {"secret"}
"""Fields whose values must not appear in errors."""

TEXT_KEYS = frozenset(
    {"equals", "contains", "matches", "not_matches", "all_match", "expect_hex", "send", "send_hex", "json"}
) | {"body", "greeting", "user", "client_id", "database", "service", "key"}
TEXT_GROUPS = frozenset({"labels", "headers", "parameters", "scopes"})
"""Keys whose values, or the values below them, are text even if they look like a number or a boolean."""

_LABEL = r"_?[A-Za-z0-9](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9])?"
_HOST = re.compile(rf"{_LABEL}(?:\.{_LABEL})*\.?", re.ASCII)
REFERENCE = "a reference: {secret: NAME, key: KEY}, or for one run {file: PATH} or {env: NAME}"
REFUSAL = (
    "this looks like a secret, which probes must not contain; refer to it in auth, proxy_auth or token_url, "
    "or write ${secret} in its place and add the key secret"
)


def is_text(where: Where) -> bool:
    """Return whether the value at a place in probes.yaml means exactly what the user has typed."""
    if where[-1:] == ("expect",):  # an entry has this key too
        return "steps" in where
    return not TEXT_KEYS.isdisjoint(where[-1:]) or not TEXT_GROUPS.isdisjoint(where[-2:-1])


def _check_secrets(value: Any, is_secret: Callable[[str], bool] = is_sent_secret) -> Any:
    """Return the value. Raise a validation error if it contains a secret."""
    texts = value if isinstance(value, list) else [value]
    for text in texts:
        if isinstance(text, str) and is_secret(text):
            raise create_validation_error(REFUSAL)
    return value


def _text_of_number(value: Any) -> Any:
    """Convert a number to text, because YAML reads ``version: 2`` as a number."""
    return f"{value:g}" if isinstance(value, int | float) and not isinstance(value, bool) else value


def _text_of_scalar(value: Any) -> Any:
    return value if isinstance(value, list | dict) else format_json_value(value)


def _list_versions(value: Any) -> list[str]:
    return [str(each) for each in (value if isinstance(value, list) else [value])]


def _check_identity(value: str) -> str:
    if "/" in value or "." in value:
        raise create_validation_error("expected mesh; for a client certificate of your own, use the key client")
    return value


def _check_pattern(value: str) -> str:
    if re.search(r"\[:\^?[a-z]{4,6}:\]", value):  # Python would read [[:digit:]] as other characters
        raise create_validation_error("Python's expressions have no classes such as [[:digit:]], so write [0-9]")
    if "\b" in value:
        raise create_validation_error(r"YAML reads \b in double quotes as a backspace, so use single quotes")
    return value


def _check_roots(value: str) -> str:
    if value and "-----BEGIN" not in value:
        raise create_validation_error(f"expected certificates in PEM format, or {REFERENCE}")
    return value


def _check_parameters(value: dict[str, Any]) -> dict[str, Any]:
    if any(isinstance(text, str) and is_sent_secret(f"{name}: {text}") for name, text in value.items()):
        raise create_validation_error(f"this looks like a secret, which probes must not contain; use {REFERENCE}")
    return value


def _list_headers(value: Any) -> Any:
    """Convert a mapping, as blackbox_exporter has it, to lines."""
    if _has_texts(value):
        return [f"{name}: {text}" for name, text in value.items()]
    if isinstance(value, list):  # without quotes, YAML reads each line as a mapping
        return [line for each in value for line in (_list_headers(each) if _has_texts(each) else [each])]
    return value


def _has_texts(value: Any) -> bool:
    return isinstance(value, dict) and all(isinstance(each, str) for each in value.values())


def _check_host(value: str) -> str:
    """Return an IP address or a host name in ASCII."""
    host = host_names.to_ascii(value)
    if ":" in host:
        ip_address(host)
    elif not _HOST.fullmatch(host):
        raise ValueError(value)
    return host


def _check_dns_name(value: str) -> str:
    """Return a name in ASCII. Unlike a host, it can be the root or a wildcard."""
    if value.startswith("*."):
        return f"*.{_check_host(value[2:])}"
    return value if value == "." else _check_host(value)


def _create_text_type(length: int, is_secret: Callable[[str], bool]) -> Any:
    return Annotated[
        str,
        Field(max_length=length, description=f"a string of at most {length} characters"),
        AfterValidator(partial(_check_secrets, is_secret=is_secret)),
    ]


Host = Annotated[
    str,
    AfterValidator(_check_host),
    Field(max_length=253, description="a host name or IP address, without scheme or port"),
]
Seconds = Annotated[float, Field(ge=0, le=MAX_S, allow_inf_nan=False, description=f"seconds from 0 to {MAX_S:g}")]
Texts = Annotated[
    list[Annotated[str, Field(max_length=MAX_TEXT_LENGTH)]],
    AfterValidator(_check_secrets),
    Field(max_length=MAX_LIST_LENGTH, description=f"a list of at most {MAX_LIST_LENGTH} strings"),
]
Url = Annotated[
    str,
    Field(
        max_length=MAX_TEXT_LENGTH,
        pattern=r"^(?i:https?)://\S+$",
        description="an http:// or https:// URL without spaces",
    ),
    AfterValidator(_check_secrets),
]
Number = Annotated[float, Field(allow_inf_nan=False, description="a number")]
SecretName = Annotated[
    str, Field(pattern=r"^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$", description="the name of a Kubernetes Secret")
]
SecretKey = Annotated[str, Field(pattern=r"^[-._a-zA-Z0-9]{1,253}$", description="the name of a key in the Secret")]
ExpectedText: Any = _create_text_type(MAX_TEXT_LENGTH, is_expected_secret)
Pattern = Annotated[ExpectedText, AfterValidator(_check_pattern)]
Roots: Any = _create_text_type(MAX_ROOTS_LENGTH, is_expected_secret)
BY_NAME: dict[str, Any] = {
    "host": Host,
    "name": Annotated[
        str, AfterValidator(_check_dns_name), Field(max_length=253, description="a DNS name, without scheme or port")
    ],
    "contains": ExpectedText,
    **dict.fromkeys(("matches", "not_matches", "all_match", "expect"), Pattern),
    **dict.fromkeys(("header", "json"), Annotated[str, Field(min_length=1, max_length=253, description="a name")]),
    "equals": Annotated[ExpectedText, BeforeValidator(_text_of_scalar)],
    "above": Number,
    "below": Number,
    "send": _create_text_type(MAX_TEXT_LENGTH, is_spoken_secret),
    "secret": SecretName,
    "key": SecretKey,
    "env": Annotated[str, Field(pattern=r"^[A-Za-z_][A-Za-z0-9_]*$", description="the name of a variable, without $")],
    "identity": Annotated[ExpectedText, AfterValidator(_check_identity)],
    "ttl": Annotated[int, Field(ge=1, le=255, description="a whole number from 1 to 255")],
    "ip": Annotated[Literal[4, 6], Field(description="4 or 6")],
    "source": Annotated[str, AfterValidator(lambda text: str(ip_address(text))), Field(description="an IP address")],
    "tls_versions": Annotated[Texts, BeforeValidator(_list_versions)],
    "scopes": Annotated[list[ExpectedText], Field(max_length=MAX_LIST_LENGTH, description="a list of strings")],
    "parameters": ExpectedText,
    "headers": Annotated[
        Texts,
        BeforeValidator(_list_headers),
        Field(description=f'at most {MAX_LIST_LENGTH} headers, as in ["Accept: text/html"] or {{Accept: text/html}}'),
    ],
    "roots": Annotated[Roots, AfterValidator(_check_roots)],
    "type": Annotated[
        str, Field(pattern=r"^[A-Z][A-Z0-9]{0,14}$", description="a record type such as A, AAAA or SRV, in uppercase")
    ],
    "server": Host,
    "connect_host": Host,
    "port": Port,
    "connect_port": Port,
    "url": Url,
    "token_url": Url,
    "version": Annotated[str, BeforeValidator(_text_of_number), Field(description='a version such as "1.1" or 2')],
    "redirects": Annotated[int, Field(ge=0, le=MAX_REDIRECTS, description=f"a whole number from 0 to {MAX_REDIRECTS}")],
    "statuses": Annotated[
        list[Annotated[int, Field(ge=100, le=599)]],
        Field(max_length=MAX_LIST_LENGTH, description="a list of HTTP status codes from 100 to 599"),
    ],
}
"""Types of fields by name, for all mechanisms."""

BY_TYPE: dict[Any, Any] = {
    str: _create_text_type(MAX_TEXT_LENGTH, is_sent_secret),
    int: Annotated[int, Field(ge=0, le=MAX_NUMBER, description=f"a whole number from 0 to {MAX_NUMBER}")],
    float: Seconds,
    bool: Annotated[bool, Field(description="true or false")],
    tuple[str, ...]: Texts,
}


def get_field_types(mechanism: str) -> Mapping[str, Any]:
    """Return the types of a mechanism's fields."""
    return target_json.get_field_types(mechanisms.get_target_class(mechanism))


def create_schema(mechanism: str) -> type[SchemaModel]:
    """Create the schema for a mechanism's settings."""
    return _create_model(mechanisms.get_target_class(mechanism))


def get_values(form: SchemaModel) -> dict[str, Any]:
    """Return the keys that the user has set, with their values."""
    return {name: getattr(form, name) for name in type(form).model_fields if name in form.model_fields_set}


@cache
def _create_model(kind: Any) -> type[SchemaModel]:
    known = target_json.get_field_types(kind)
    required = [field.name for field in fields(kind) if field.default is MISSING and field.default_factory is MISSING]
    made: dict[str, Any] = {
        name: (_create_type(name, type_), ... if name in required else None) for name, type_ in known.items()
    }
    with warnings.catch_warnings(action="ignore"):  # the key json hides a deprecated method of pydantic
        model: type[SchemaModel] = create_model(f"{kind.__name__}Form", __base__=SchemaModel, **made)
    keys = " and ".join(required) or f"some of {', '.join(known)}"
    model.expected = REFERENCE if kind is SecretReference else f"a mapping with {keys}"
    return model


def _create_type(name: str, annotation: Any) -> Any:
    """Return the type of a field in the schema. A group of options becomes a mapping with the keys that are set."""
    if annotation == dict[str, str | SecretReference]:
        either = _create_type(name, get_args(annotation)[1])
        limits = Field(max_length=MAX_LIST_LENGTH, description="a mapping with strings or references")
        return Annotated[dict[str, either], limits, AfterValidator(_check_parameters)]  # type: ignore[valid-type]
    group = target_json.find_group(annotation)
    if group is None:
        return BY_NAME.get(name) or BY_TYPE.get(annotation) or BY_TYPE[get_args(annotation)[0]]
    model: Any = _create_model(group)
    one: Any = Annotated[model, AfterValidator(partial(_check_group, group))]
    if get_origin(annotation) is tuple:
        about = f"a list of at most {MAX_LIST_LENGTH} entries, each {model.expected}"
        return Annotated[list[one], Field(max_length=MAX_LIST_LENGTH, description=about)]
    if get_origin(annotation) is dict:
        about = f"a mapping from each name to {model.expected}"
        return Annotated[dict[str, one], Field(max_length=MAX_LIST_LENGTH, description=about)]
    if str in get_args(annotation):
        text = _create_type(name, str)
        about = f"{FieldInfo.from_annotation(text).description}, or {model.expected}"
        return Annotated[one, WrapValidator(partial(_validate_either, TypeAdapter(text))), Field(description=about)]
    return Annotated[one, Field(description=model.expected)]


def _validate_either(text: TypeAdapter[str], value: Any, validate_group: Callable[[Any], Any]) -> Any:
    return validate_group(value) if isinstance(value, Mapping) else text.validate_python(value, strict=True)


def _check_group(kind: Any, form: SchemaModel) -> dict[str, Any]:
    values = get_values(form)
    if "password" not in values and isinstance(user := values.get("user"), str) and _RANDOM.search(user):
        raise create_validation_error(f"a user without a password looks like an API key, so use {REFERENCE}")
    try:
        target_json.load(kind, values)
    except ValueError as error:
        raise create_validation_error(format_one_line(str(error))) from None
    return values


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
    _check_secrets([f"{name}: {text}" for name, text in value.items()], is_expected_secret)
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
    secret: SecretName
    key: SecretKey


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
        form = create_schema(name)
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
    return bool(set(where) & {"webhook", *UNSHOWN}) or where[-1:] in {(name,) for name in MECHANISMS}
