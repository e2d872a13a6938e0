"""Choose the fastest YAML loader. libyaml is ten times as fast as pure Python, but not every PyYAML includes it."""

from __future__ import annotations

import yaml

SAFE: type[yaml.SafeLoader] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

ERRORS = (yaml.YAMLError, ValueError, LookupError, AttributeError, OverflowError)
"""The errors that PyYAML raises for invalid input. For example, ``!!int`` without digits causes an IndexError."""
