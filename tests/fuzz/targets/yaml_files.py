"""Fuzz the readers of YAML: the shared loader, mesh.yaml and probes.yaml."""

from __future__ import annotations

import io
import json
import sys
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import patch

from meshkit.base.errors import UsageError
from meshkit.base.yaml import yaml_loader
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.mesh.federation.mesh_yaml import mesh_file
from meshkit.probes.specs import probes_file

MESH = """\
federation: shop
gatewayPort: 8443
gatewayAnnotations: {a: b}
failover: {web: [eks], api: nearest}
datacenters:
  aks: &common
    context: aks
    servers: 3
    values:
      server: &small {storage: 20Gi, mode: 0644, since: 2020-01-01, on: [1.20, y, ~]}
      text: |
        two
        lines
  eks:
    <<: *common
    context: "arn:aws:eks"
    probe: {<<: [*small], a: !!str 1}
"""
PROBES = """\
probes:
  - &web {name: web, service: web, every: 10s, expect: [p99<120ms]}
  - {<<: *web, name: api, from: [aks], to: [eks]}
"""
SEEDS = [MESH.encode(), MESH.encode("utf-16"), PROBES.encode()]
WORDS = [
    *(b"<<: ", b"*common", b"&common ", b"*small", b"? ", b"- ", b": ", b"\n---\n", b"\t", b"%YAML 1.1\n", b"|+\n"),
    *(b"!!int ", b"!!float ", b"!!binary ", b"!!merge ", b"! ", b"!%ff ", b'"\\ud800"', b"\xef\xbb\xbf", b"\xc2\x85"),
    *(b"0443", b"no", b"1e39", b"1e999", b".nan", b"0x", b"0b_", b"1:30", b"~", b"9" * 5000, b"[" * 99),
]


def read(data: bytes) -> None:
    """Read the data with each reader. What the loader reads must survive being written and read again."""
    try:
        found = {"values": yaml_loader.load(data, yaml_loader.Limits())}
    except yaml_loader.YamlError:
        found = {}
    json.dumps(found, allow_nan=False, ensure_ascii=False).encode()
    assert yaml_loader.load(dump_yaml(found).encode(), yaml_loader.Limits()) == found
    with patch.object(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(data))), suppress(UsageError):
        _ = probes_file.load("-", ["aks", "eks"]) if data.startswith(b"probes") else mesh_file.load("-")
