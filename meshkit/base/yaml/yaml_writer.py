"""Write manifests, Helm values and configuration files as YAML."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from meshkit.base.redaction import LAYOUT
from meshkit.base.yaml import yaml_loader


class _Dumper(yaml.SafeDumper):
    """A YAML writer without anchors, which are unusual in manifests."""

    def ignore_aliases(self, data: Any) -> bool:
        """Return True, so that repeated objects are written in full."""
        del data
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    if "\x85" in text or LAYOUT.search(text):  # line breaks for YAML 1.1, or characters that the output filter escapes
        style = '"'
    elif "\n" in text:
        style = "|"
    elif isinstance(yaml_loader.resolve_scalar(text), str):
        style = None
    else:
        style = "'"
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


@dataclass(eq=False)
class Shared:
    """A key that merges ``values`` into its mapping. Its first use defines the anchor."""

    anchor: str
    values: Mapping[str, Any]


class _SharingDumper(_Dumper):
    """A YAML writer for files that users edit. Lists of plain values take one line."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._nodes: dict[Shared, yaml.Node] = {}
        self._anchors: dict[yaml.Node, str] = {}

    def represent_mapping(self, tag: str, mapping: Any, flow_style: bool | None = None) -> yaml.MappingNode:  # noqa: FBT001
        """Return the node of a mapping, with a merge key for each ``Shared``."""
        own = {key: value for key, value in mapping.items() if not isinstance(key, Shared)}
        node = super().represent_mapping(tag, own, flow_style)
        for shared in (key for key in mapping if isinstance(key, Shared)):
            if shared not in self._nodes:
                self._nodes[shared] = super().represent_mapping(tag, shared.values, flow_style=False)
                self._anchors[self._nodes[shared]] = shared.anchor
            node.value.append((yaml.ScalarNode(f"{yaml_loader.TAG}merge", "<<"), self._nodes[shared]))
            node.flow_style = False
        return node

    def generate_anchor(self, node: yaml.Node) -> str:
        """Return the anchor of shared values."""
        return self._anchors[node]


class _FastDumper(yaml.CSafeDumper if yaml.__with_libyaml__ else yaml.SafeDumper):  # type: ignore[misc]
    """A writer for the ConfigMaps of programs, whose base64 takes PyYAML half a second. libyaml would escape emoji."""

    ignore_aliases = _Dumper.ignore_aliases


_Dumper.add_representer(str, _represent_text)
_FastDumper.add_representer(str, _represent_text)


def dump_shared(value: Mapping[str, Any]) -> str:
    """Return one YAML document, in which each key of the type ``Shared`` merges its values."""
    options: dict[str, Any] = {"sort_keys": False, "width": 120, "allow_unicode": True, "default_flow_style": None}
    return str(yaml.dump(value, Dumper=_SharingDumper, **options))


def dump_yaml(value: Mapping[str, Any]) -> str:
    """Return one YAML document."""
    dumper = _FastDumper if "binaryData" in value else _Dumper
    return str(yaml.dump(value, Dumper=dumper, sort_keys=False, width=120, allow_unicode=True))
