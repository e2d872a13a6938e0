"""Write manifests and Helm values as YAML."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import yaml

from meshkit.base.yaml import scalars


class _Dumper(yaml.SafeDumper):
    """A YAML writer without anchors, which are unusual in manifests."""

    def ignore_aliases(self, data: Any) -> bool:
        """Return True, so that repeated objects are written in full."""
        del data
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    if any(character in text for character in "\x85\u2028\u2029"):  # YAML 1.1 treats these as line breaks
        style = '"'
    elif "\n" in text:
        style = "|"
    elif isinstance(scalars.resolve(text), str):
        style = None
    else:
        style = "'"
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _represent_text)


def dump_yaml(value: Mapping[str, Any]) -> str:
    """Return one YAML document."""
    return str(yaml.dump(value, Dumper=_Dumper, sort_keys=False, width=120, allow_unicode=True))
