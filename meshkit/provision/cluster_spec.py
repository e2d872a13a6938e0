"""Define the keys of mesh.yaml that describe a cluster and the location of the state, and check their values.

The schema is the same for all clouds. ``check_clusters`` adds each cloud's own rules from ``clouds``. It finds what a
cloud would refuse only after minutes, when a part of the resources already exists and costs money.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import combinations
from typing import Annotated, ClassVar, Literal

from pydantic import BeforeValidator, Field

from meshkit.base.config.config_files import Problem
from meshkit.base.config.schema_base import SchemaModel, convert_null
from meshkit.base.config.wording import format_value
from meshkit.base.errors import UsageError
from meshkit.lab import topology
from meshkit.provision.clouds import CLOUDS, LAB

MAX_NODES = 100


def _convert_version(value: object) -> object:
    """Accept 1.35 without quotes. YAML reads 1.40 as 1.4, which stays an error."""
    return str(value) if isinstance(value, float) and re.fullmatch(r"1\.\d\d", str(value)) else value


Word = Annotated[str, BeforeValidator(lambda value: str(value) if type(value) is int else value), Field(max_length=256)]
ExtraNodes = Annotated[int, Field(ge=0, le=MAX_NODES, description=f"a whole number from 0 to {MAX_NODES}")]


class ClusterSpec(SchemaModel):
    """The settings of a cluster that ``meshkit up`` creates."""

    cloud: Literal["", "aws", "azure", "gcp", "lab"] = Field("", description="aws, azure, gcp or lab")
    region: Word = Field("", description="a region of the cloud")
    account: Word = Field("", description="an AWS account ID, Azure subscription ID or Google project ID")
    zones: list[Word] = Field([], max_length=3, description="a list of up to 3 zones")
    version: Annotated[str, BeforeValidator(_convert_version)] = Field(
        "", pattern=r"^(1\.[0-9]{2})?$", description='a Kubernetes version such as "1.35"'
    )
    size: Word = Field("", description="a machine size of the cloud")
    nodes: int = Field(3, ge=1, le=MAX_NODES, description=f"a whole number from 1 to {MAX_NODES}")
    spot_nodes: ExtraNodes = Field(0, alias="spotNodes")
    gpu_nodes: ExtraNodes = Field(0, alias="gpuNodes")
    gpu_size: Word = Field("", alias="gpuSize", description="a machine size with GPUs")
    network: Word = Field("", description="a private CIDR from /16 to /18")
    subnets: list[Word] = Field([], max_length=16, description="a list of up to 16 subnet IDs")
    allowed_ranges: list[Word] = Field([], alias="allowedRanges", max_length=38, description="a list of up to 38 CIDRs")
    admins: list[Word] = Field([], max_length=50, description="a list of up to 50 IAM ARNs or Entra object IDs")
    tags: Annotated[dict[Word, Word], BeforeValidator(convert_null)] = Field(
        {}, max_length=40, description="a mapping of up to 40 names to strings"
    )

    def extract(self) -> ClusterSpec:
        """Return only the cluster's settings, without the keys that a subclass adds."""
        return ClusterSpec.model_validate(self.model_dump(include=set(ClusterSpec.model_fields), by_alias=True))


class Backend(SchemaModel):
    """The location of OpenTofu's state."""

    expected: ClassVar[str] = "a mapping with the keys backend and config"

    backend: Literal["s3", "azurerm", "gcs"] = Field(description="s3, azurerm or gcs")
    config: dict[str, object] = Field(description="a mapping of the back end's settings")

    @property
    def path_key(self) -> str:
        """Return the setting that names a state within the bucket."""
        return "prefix" if self.backend == "gcs" else "key"

    @property
    def required(self) -> tuple[str, ...]:
        """Return the settings that name the bucket."""
        return ("storage_account_name", "container_name") if self.backend == "azurerm" else ("bucket",)

    @property
    def location(self) -> str:
        """Return a text that changes only if the back end refers to other states."""
        return f"{self.backend}://" + "/".join((*(str(self.config[key]) for key in self.required), self._prefix))

    def create_block(self, path: str) -> dict[str, object]:
        """Return the ``backend`` block for one of the states."""
        locking = {"use_lockfile": True} if self.backend == "s3" else {}
        return {self.backend: {**locking, **self.config, self.path_key: f"{self._prefix}/{path}"}}

    @property
    def _prefix(self) -> str:
        return str(self.config.get(self.path_key) or "").strip("/") or "meshkit"


MAX_NAME = 33
"""Maximum length of FEDERATION-DATACENTER. GKE allows 40 characters, and the random suffix has 7."""

PRIVATE = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
SERVICES = IPv4Network("172.20.0.0/16")
"""The range of Services in AKS and EKS."""

RESERVED_BY_AKS = IPv4Network("172.30.0.0/15")
"""From the prerequisites of Azure CNI in the documentation of AKS."""

ADDRESSES_PER_GKE_NODE = 512
"""GKE gives each node a /24 of the pods' range, which is half of the network."""

_SECRET = re.compile(r"(access_key|encryption_key|customer_key|secret|secret_key|token|password|^credentials)$")


def check_clusters(federation: str, specs: Mapping[str, ClusterSpec]) -> Iterator[Problem]:
    """Yield the problems of the entries of ``datacenters``."""
    for name, spec in specs.items():
        found = _check_cloud(federation, name, spec) if spec.cloud in CLOUDS else _check_other(name, spec)
        yield from (replace(each, where=("datacenters", name, *each.where)) for each in found)
    networks = [(name, network) for name, spec in specs.items() if (network := _parse_network(spec.network))]
    for (first, a), (second, b) in combinations(networks, 2):
        if a.overlaps(b):
            text = f"{b} overlaps {a} of datacenter {first}"
            yield Problem(("datacenters", second, "network"), text, "use separate ranges, or remove the key")
    clouds = {spec.cloud for spec in specs.values()}
    if LAB in clouds and clouds & CLOUDS.keys():
        text = "lab clusters can't reach clusters in clouds"
        yield Problem(("datacenters",), text, "use the lab for all new clusters or for none")


def check_backend(backend: Backend) -> Iterator[Problem]:
    """Yield the problems of the key ``state``."""
    for key in backend.required:
        if not backend.config.get(key):
            yield Problem(("state", "config", key), "missing", f"set {' and '.join(backend.required)}")
    for key in filter(_SECRET.search, backend.config):
        hint = "log in with the cloud's program, or use the back end's environment variables"
        yield Problem(("state", "config", key), "the file must not contain secrets", hint)


def _check_other(name: str, spec: ClusterSpec) -> Iterator[Problem]:
    for key, field in ClusterSpec.model_fields.items():
        if key in spec.model_fields_set - {"cloud"}:
            yield Problem((field.alias or key,), "applies only if cloud is aws, azure or gcp", "remove the key")
    if spec.cloud == LAB:
        try:
            topology.check_name(name)
        except UsageError as error:
            yield Problem((), error.text, "choose another name of at most 20 characters that starts with a letter")


def _check_cloud(federation: str, name: str, spec: ClusterSpec) -> Iterator[Problem]:
    cloud = CLOUDS[spec.cloud]
    full = f"{federation}-{name}"
    if len(full) > MAX_NAME or not full[0].isalpha():
        text = f"the cluster's name {full} must start with a letter and have at most {MAX_NAME} characters"
        yield Problem((), text, "rename the federation or the datacenter")
    if not spec.region:
        yield Problem(("region",), f"missing, expected {cloud.forms['region'].expected}", "add the key region")
        return
    yield from _check_forms(spec)
    yield from _check_ranges(spec)
    for key, values in (("subnets", spec.subnets), ("zones", spec.zones)):
        if len(set(values)) < len(values):
            yield Problem((key,), "the list has duplicates", "remove the duplicates")
        elif 0 < len(values) < cloud.subnets.start:
            yield Problem((key,), f"{spec.cloud} needs at least {cloud.subnets.start} {key}", "add another one")
    if len(spec.subnets) > cloud.subnets[-1]:
        yield Problem(("subnets",), f"{spec.cloud} uses only one subnet", "list only the subnet for the nodes")
    if spec.subnets and spec.network:
        yield Problem(("network",), "can't be combined with subnets", "remove network to use the existing subnets")
    if spec.subnets and spec.zones and spec.cloud == "aws":
        yield Problem(("zones",), "can't be combined with subnets in aws", "remove zones, because each subnet has one")


def _check_forms(spec: ClusterSpec) -> Iterator[Problem]:
    forms = CLOUDS[spec.cloud].forms
    values = spec.model_dump(by_alias=True) | {"tags": [f"{name}={value}" for name, value in spec.tags.items()]}
    for key, form in {**forms, "gpuSize": forms["size"]}.items():
        given = values[key]
        if not given:
            continue
        listed = given if isinstance(given, list) else [given]
        for value in listed:
            if not re.fullmatch(form.pattern.replace("REGION", re.escape(spec.region)), value):
                text = f"expected {form.expected.replace('REGION', spec.region)}, not {format_value(value)}"
                yield Problem((key,), text, f"use a value that {spec.cloud} accepts")


def _check_ranges(spec: ClusterSpec) -> Iterator[Problem]:
    network = _parse_network(spec.network)
    hint = "use a range such as 10.1.0.0/16, or remove the key"
    if spec.network and not (network and network.prefixlen in range(16, 19) and any(map(network.subnet_of, PRIVATE))):
        yield Problem(("network",), f"expected a private CIDR from /16 to /18, not {format_value(spec.network)}", hint)
    elif network and network.overlaps(SERVICES):
        yield Problem(("network",), f"{network} overlaps {SERVICES}, the range of Kubernetes Services", hint)
    elif network and spec.cloud == "azure" and network.overlaps(RESERVED_BY_AKS):
        yield Problem(("network",), f"{network} overlaps {RESERVED_BY_AKS}, which AKS reserves", hint)
    elif spec.cloud == "gcp" and not spec.subnets:
        room = (network.num_addresses if network else 2**16) // ADDRESSES_PER_GKE_NODE
        if spec.nodes + spec.spot_nodes + spec.gpu_nodes > room:
            text = f"the network has pod addresses for only {room} nodes"
            yield Problem(("nodes",), text, "use fewer nodes, or a larger network")
    for text in spec.allowed_ranges:
        allowed = _parse_network(text)
        if not allowed or any(map(allowed.subnet_of, PRIVATE)):
            hint = "use a range such as 203.0.113.0/24, or 203.0.113.7/32 for one address"
            yield Problem(("allowedRanges",), f"expected a public IPv4 CIDR, not {format_value(text)}", hint)


def _parse_network(text: str) -> IPv4Network | None:
    try:
        network = IPv4Network(text)
    except ValueError:
        return None
    return network if str(network) == text else None
