"""Find settings that a cloud would refuse, before anything is created."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import combinations

from meshkit.base.config.config_files import Problem
from meshkit.base.config.wording import format_value
from meshkit.base.errors import UsageError
from meshkit.lab import topology
from meshkit.provision.clouds import CLOUDS, LAB
from meshkit.provision.spec import Backend, ClusterSpec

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
    networks = [(name, network) for name, spec in specs.items() if (network := _parse(spec.network))]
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
    network = _parse(spec.network)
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
        allowed = _parse(text)
        if not allowed or any(map(allowed.subnet_of, PRIVATE)):
            hint = "use a range such as 203.0.113.0/24, or 203.0.113.7/32 for one address"
            yield Problem(("allowedRanges",), f"expected a public IPv4 CIDR, not {format_value(text)}", hint)


def _parse(text: str) -> IPv4Network | None:
    try:
        network = IPv4Network(text)
    except ValueError:
        return None
    return network if str(network) == text else None
