"""Create OpenTofu's configuration from the modules and the settings of clusters."""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from dataclasses import asdict
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from meshkit.base.errors import UsageError
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_records import Record
from meshkit.provision.cluster_spec import Backend, ClusterSpec

MODULES = Path(__file__).parent / "modules"
LEFTOVERS = "leftovers.tf"


def choose_networks(specs: Mapping[str, ClusterSpec], existing: Mapping[str, str]) -> dict[str, ClusterSpec]:
    """Return the settings with address ranges that don't overlap, so that users can connect the networks later."""
    needed = [name for name, spec in specs.items() if spec.cloud in CLOUDS and not spec.subnets]
    chosen: dict[str, IPv4Network] = {}
    for name in needed:
        if text := specs[name].network or existing.get(name):
            if other := next((key for key, each in chosen.items() if each.overlaps(IPv4Network(text))), None):
                message = f"network {text} overlaps {chosen[other]} of datacenter {other}"
                raise UsageError(message, hint="use separate ranges, or remove the key network", scope=name)
            chosen[name] = IPv4Network(text)
    for name in sorted(set(needed) - chosen.keys()):
        first = zlib.crc32(name.encode())  # the order in the file must not matter
        ranges = [IPv4Network(f"10.{(first + step) % 256}.0.0/16") for step in range(256)]
        chosen[name] = next((each for each in ranges if not any(map(each.overlaps, chosen.values()))), ranges[0])
    return {name: spec.model_copy(update={"network": str(chosen.get(name, ""))}) for name, spec in specs.items()}


def create_files(record: Record) -> dict[str, str]:
    """Return the files of a root module for one cluster."""
    cloud = CLOUDS[record.spec.cloud]
    return _read_module(record.spec.cloud) | {
        "provider.tf.json": dump({"provider": {cloud.provider: _configure(record.spec)}}),
        "terraform.tfvars.json": dump(_create_variables(record)),
    }


def render(federation: str, specs: Mapping[str, ClusterSpec], backend: Backend | None) -> dict[str, str]:
    """Return the files of a stand-alone root module for all clusters in clouds."""
    root: dict[str, Any] = {"terraform": {"required_providers": {}}, "provider": {}, "module": {}, "output": {}}
    files: dict[str, str] = {}
    for name, spec in choose_networks(specs, {}).items():
        label = name if name[0].isalpha() else f"dc_{name}"
        provider = CLOUDS[spec.cloud].provider
        variables = json.dumps(_create_variables(Record(name, f"{federation}-{name}", spec)))
        root["terraform"]["required_providers"][provider] = {"source": f"hashicorp/{provider}"}
        root["provider"].setdefault(provider, []).append({"alias": label, **_configure(spec)})
        root["module"][label] = {
            "source": f"./modules/{spec.cloud}",
            "providers": {provider: f"{provider}.{label}"},
            **json.loads(escape_template(variables)),
        }
        root["output"][label] = {"value": f"${{module.{label}.access}}"}
        files |= {f"modules/{spec.cloud}/{path}": text for path, text in _read_module(spec.cloud).items()}
    if backend:
        root["terraform"]["backend"] = backend.create_block(f"{federation}/infrastructure")
    return {"main.tf.json": dump(root), **files}


def escape_template(text: str) -> str:
    """Escape a text so that OpenTofu doesn't evaluate it as a template."""
    return text.replace("${", "$${").replace("%{", "%%{")


def dump(document: object) -> str:
    """Return the text of a JSON file."""
    return json.dumps(document, indent=2) + "\n"


def _read_module(cloud: str) -> dict[str, str]:
    paths = (MODULES / "variables.tf", *sorted((MODULES / cloud).glob("*.tf")))
    return {path.name: path.read_text(encoding="utf-8") for path in paths if path.name != LEFTOVERS}


def _configure(spec: ClusterSpec) -> dict[str, Any]:
    settings = CLOUDS[spec.cloud].configure(spec.region, spec.account or None)
    return {key: value for key, value in settings.items() if value is not None}


def _create_variables(record: Record) -> dict[str, Any]:
    spec = record.spec
    variables = {
        "name": record.cloud_name,
        "kubernetes_version": spec.version,
        "pools": {name: asdict(pool) for name, pool in record.pools.items()},
        "allowed_ranges": sorted({*spec.allowed_ranges, *(f"{address}/32" for address in record.peers)}),
        "addons": list(record.addons),
        "tags": {**spec.tags, "meshkit-cluster": record.cloud_name},
        **spec.model_dump(include={"region", "zones", "network", "subnets", "admins"}),
    }
    return {name: value for name, value in variables.items() if value}
