"""Read and write the YAML of kubeconfig files, for clients and for the lab."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from meshkit.base import redaction
from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import MIB, read_limited
from meshkit.base.yaml import yaml_loader

LIMITS = yaml_loader.Limits(size=16 * MIB, values=200_000, expanded=32 * MIB)
"""Room for 2,500 clusters. One with a client certificate takes 6 KB, and one with a login program 50 values."""

_BASE64 = re.compile(r"[A-Za-z0-9+/]{60}[A-Za-z0-9+/ ]*={0,2}")

CHECK = "check the kubeconfig: kubectl config view"
SECRET_NAME = re.compile(r"(?:secret|passw(?:or)?d|token|key|key-data)$", re.IGNORECASE)
"""A pattern for the names of fields, variables and options whose values are secrets."""


class _Dumper(yaml.SafeDumper):
    """A dumper that also quotes the texts that only Go reads as Booleans or numbers, such as ``y`` and ``1e3``."""


_Dumper.add_implicit_resolver("!go", re.compile(r"[yYnN]$|[-+.]*[0-9]"), None)


def read(path: Path) -> Any:
    """Return the first YAML document of a kubeconfig, or None if the file is empty or missing. Raise UsageError."""
    try:
        document = yaml_loader.load(read_limited(path, LIMITS.size), LIMITS)
    except FileNotFoundError:
        return None
    except OSError as error:
        hint = f"check the file's size and permissions: ls -ld {shlex.quote(str(path))}"
        raise UsageError(f"can't read the kubeconfig {path}: {error.strerror}", hint=hint) from None
    except yaml_loader.YamlError as error:
        raise UsageError(f"can't read the kubeconfig {error.locate(path)}", hint=error.hint or CHECK) from None
    if isinstance(document, str) and _BASE64.fullmatch(document):  # as in the variables of CI systems
        hint = f"decode the file: (umask 077; base64 -d < {shlex.quote(str(path))} > decoded.kubeconfig)"
        raise UsageError(f"the kubeconfig {path} is invalid: the content looks like base64", hint=hint)
    _remember_secrets(document)
    return document


def dump(document: Mapping[str, Any]) -> str:
    """Return a kubeconfig as YAML from which kubectl reads the same values."""
    return yaml.dump(document, Dumper=_Dumper, sort_keys=False)


def _remember_secrets(value: Any) -> None:
    """Keep all credentials out of later messages, because servers and programs can repeat them."""
    if isinstance(value, dict):
        named = [*value.items(), (str(value.get("name")), value.get("value"))]
        redaction.remember(*(item for name, item in named if SECRET_NAME.search(name)))
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            _remember_secrets(item)
