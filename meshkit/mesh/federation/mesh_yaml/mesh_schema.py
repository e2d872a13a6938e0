"""Validate mesh.yaml against a schema.

A field's ``description`` completes the message "expected ...". Errors never show Helm values, which may be secrets.
Rules that involve several keys are in ``mesh_file``.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Any, ClassVar, Literal

from pydantic import AfterValidator, BeforeValidator, Field, ValidationError

from meshkit.base.config.config_files import Problem, Where
from meshkit.base.config.schema_base import Name, Port, SchemaModel, convert_null, create_validation_error, problems
from meshkit.base.config.wording import format_value
from meshkit.base.model.exposure import ExposeRequest, Jwt
from meshkit.base.model.federation import DEFAULT_FEDERATION, DEFAULT_NAMESPACE, GATEWAY_PORT
from meshkit.base.redaction import shorten
from meshkit.provision.cluster_spec import Backend, ClusterSpec

MAX_HOSTNAME_LENGTH = 253
_HOSTNAME = re.compile(r"(?!-)[a-z0-9-]{1,63}(?<!-)(\.(?!-)[a-z0-9-]{1,63}(?<!-))+\.?")
_ANNOTATION = re.compile(r"([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")


def _check_range(value: str) -> str:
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
    list[Annotated[str, AfterValidator(_check_range), Field(description="a CIDR such as 203.0.113.0/24")]],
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


SERVER_COUNTS = frozenset({1, 3, 5})
"""Allowed numbers of Consul servers in a datacenter. With 4 servers, Raft tolerates no more failures than with 3."""

MAX_GATEWAYS = 20
_LABEL = r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"


def _check_server_count(value: int) -> int:
    if value not in SERVER_COUNTS:
        raise ValueError(value)
    return value


def _check_printable(value: str) -> str:
    if not value.strip() or not value.isprintable():
        raise ValueError(value)
    return value


def _check_ipv4_range(value: object) -> str:
    if not isinstance(value, str) or ":" in value:
        raise create_validation_error(f"expected an IPv4 CIDR such as 10.20.0.0/24, not {format_value(value)}")
    return _check_range(value)


def _check_namespace_keys(value: dict[str, list[str]]) -> dict[str, list[str]]:
    for name in value:
        if not re.fullmatch(_LABEL, name):
            raise create_validation_error(f"expected a namespace's exact name as the key, not {format_value(name)}")
    return value


Text = Annotated[str, AfterValidator(_check_printable), Field(description="a kubeconfig context")]
Namespace = Annotated[
    str,
    Field(
        pattern=_LABEL,
        description="a namespace of at most 63 lowercase letters, digits and dashes, with a letter or digit at both "
        "ends",
    ),
]
NamespacePattern = Annotated[
    str, Field(pattern=r"^[-a-z0-9*]{1,63}$", description="a namespace, in which * stands for any text")
]
EndpointRanges = Annotated[list[Annotated[str, BeforeValidator(_check_ipv4_range)]], Field(max_length=50)]
ExportEndpoints = Annotated[
    dict[str, EndpointRanges],
    AfterValidator(_check_namespace_keys),
    Field(description="a list of up to 50 IPv4 CIDRs for each namespace, such as {shop: [10.20.0.0/24]}"),
]
Servers = Annotated[int, AfterValidator(_check_server_count), Field(description="1, 3 or 5")]
Gateways = Annotated[int, Field(ge=1, le=MAX_GATEWAYS, description=f"a whole number from 1 to {MAX_GATEWAYS}")]
Registry = Annotated[
    str,
    Field(
        pattern=r"^[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]+)?(/[a-z0-9._-]+)*$", description="a registry: HOST[:PORT][/PATH]"
    ),
]
Server = Annotated[
    str, Field(pattern=r"^https://[^\s/@]+(/[^\s@]*)?$", description="the https:// URL of the cluster's API server")
]
Values = Annotated[dict[str, Any], BeforeValidator(convert_null), Field(description="a mapping of Helm values")]
Status = Annotated[int, Field(ge=400, le=599)]
Proxies = Annotated[
    dict[str, Annotated[dict[str, Any], BeforeValidator(convert_null)]],
    BeforeValidator(convert_null),
    Field(description="a mapping from CLUSTER/NAMESPACE to settings, such as {aks/shop: {cpuLimit: 1}}"),
]


def _check_targets(value: object) -> object:
    """Report one problem for invalid failover targets. Pydantic would report one for each type of the union."""
    if value != "nearest" and not (isinstance(value, list) and value and all(isinstance(name, str) for name in value)):
        raise create_validation_error("expected the word nearest or a list of datacenters, such as [eks, gke]")
    return value


Failover = Annotated[
    dict[str, Annotated[Literal["nearest"] | list[str], BeforeValidator(_check_targets)]],
    BeforeValidator(convert_null),
    Field(description="a mapping from each service to a list of datacenters or the word nearest"),
]


class SharedSchema(SchemaModel):
    """Settings of a datacenter, and defaults for all datacenters."""

    namespace: Namespace = DEFAULT_NAMESPACE
    servers: Servers = 0
    gateways: Gateways = 0
    gatewayPort: Port = GATEWAY_PORT
    gatewayInternal: Internal = False
    gatewaySourceRanges: SourceRanges = Field(default_factory=list)
    gatewayAnnotations: Annotations = Field(default_factory=dict)
    exportNamespaces: list[NamespacePattern] = Field(
        default_factory=list, min_length=1, description="a list of namespaces or patterns, such as [shop, team-*]"
    )
    exportEndpoints: ExportEndpoints = Field(default_factory=dict)
    admitAllPods: Annotated[bool, Field(description="true or false")] = False
    metrics: Annotated[bool, Field(description="true or false")] = False


class DatacenterSchema(ClusterSpec, SharedSchema):
    """An entry in ``datacenters``."""

    expected: ClassVar[str] = "a mapping with the key context or cloud"

    context: Text = ""
    gatewayAddress: Address = ""
    k8sAuthMethodHost: Server = ""
    values: Values = Field(default_factory=dict)
    probe: Values = Field(default_factory=dict)


class ExposeSchema(SchemaModel):
    """An entry in ``expose``."""

    expected: ClassVar[str] = "a mapping with the keys services and to"

    services: list[str] = Field(min_length=1, description="a list of Services, such as [eks/shop/backend]")
    to: list[str] = Field(min_length=1, description="a list of callers, such as [aks/shop]")
    name: str = Field("", alias="as", description="the name of the callers' Service")
    ports: list[Port] = Field(default_factory=list, description="a list of ports from 1 to 65535")
    protocols: list[str] = Field(default_factory=list, description="a list such as [http] or [8080=http, 9090=grpc]")
    host: str = Field("", description="a host name or IP address")
    allowNamespaces: list[str] = Field(default_factory=list, description="a list of namespaces")
    jwtIssuer: str = Field("", description="the issuer of the tokens")
    jwtAudiences: list[str] = Field(default_factory=list, description="a list of audiences")
    jwtKeys: str = Field("", description="the https:// URL or the text of a JWKS")
    allowRanges: SourceRanges = Field(default_factory=list)
    surviveOutage: str = Field("", description="a duration such as 10s, or default")
    overflowOn: list[Status] = Field(default_factory=list, description="a list of HTTP statuses from 400 to 599")
    avoidFailingPods: Annotated[bool, Field(description="true or false")] = True
    takeOver: Annotated[bool, Field(description="true or false")] = False
    weights: dict[str, int] = Field(default_factory=dict, description="whole numbers by cluster, such as {eks: 100}")

    def create_request(self) -> ExposeRequest:
        """Return the entry in the form of the command's arguments."""
        jwt = Jwt(self.jwtIssuer, tuple(self.jwtAudiences), self.jwtKeys)
        return ExposeRequest(
            services=self.services,
            to=self.to,
            name=self.name,
            ports=self.ports,
            protocols=self.protocols,
            host=self.host,
            allowed=self.allowNamespaces,
            jwt=None if jwt == Jwt("") else jwt,
            allowed_ranges=self.allowRanges if "allowRanges" in self.model_fields_set else None,
            outage=self.surviveOutage or None,
            overflow=self.overflowOn if "overflowOn" in self.model_fields_set else None,
            avoid_failing_pods=self.avoidFailingPods if "avoidFailingPods" in self.model_fields_set else None,
            take_over=self.takeOver,
            weights=self.weights if "weights" in self.model_fields_set else None,
        )


class SiteSchema(SchemaModel):
    """An entry in ``sites``."""

    expected: ClassVar[str] = "a mapping with the key via"

    via: str = Field(description="the name of the datacenter to which the site connects")


class FederationSchema(SharedSchema):
    """The whole mesh.yaml."""

    expected: ClassVar[str] = "keys such as federation and datacenters"

    federation: Name = DEFAULT_FEDERATION
    primary: str = Field("", description="the name of one of the datacenters")
    chart: str = Field("", description="light, official, or the directory or .tgz of a chart")
    chartVersion: str = Field("", description="a version of the official chart")
    chartRepo: str = Field("", description="the URL of a chart repository")
    imageRegistry: Registry = ""
    dns: Annotated[bool, Field(description="true or false")] = False
    observer: Annotated[bool, Field(description="true or false")] = False
    serviceExports: Annotated[bool, Field(description="true or false")] = False
    exportZone: Literal["", "clusterset.local", "meshkit.local", "none"] = Field(
        "", description="clusterset.local, meshkit.local or none"
    )
    failover: Failover = Field(default_factory=dict)
    expose: list[ExposeSchema] = Field(default_factory=list, description="a list of Services to expose, or [] for none")
    proxies: Proxies = Field(default_factory=dict)
    sites: Annotated[dict[str, SiteSchema], BeforeValidator(convert_null)] = Field(
        default_factory=dict, description="a mapping from each site to its hub, such as {warehouse: {via: eks}}"
    )
    applications: list[Annotated[str, AfterValidator(_check_printable)]] = Field(
        default_factory=list,
        max_length=100,
        description="a list of up to 100 applications, such as [digits, app.yaml]",
    )
    state: Backend | None = Field(None, description=Backend.expected)
    datacenters: Annotated[
        dict[str, DatacenterSchema], Field(description="a mapping of datacenter names to their settings")
    ]


def parse(data: Any) -> tuple[FederationSchema | None, list[Problem]]:
    """Return the parsed document, or None and its problems."""
    try:
        return FederationSchema.model_validate(data), []
    except ValidationError as error:
        return None, list(problems(error, FederationSchema, _is_secret))


def _is_secret(where: Where) -> bool:
    return where[-1:] in {("values",), ("probe",)} or where[:2] == ("state", "config")
