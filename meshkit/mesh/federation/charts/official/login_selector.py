"""Keep ServiceAccounts from logging in to Consul as one of meshkit's services.

The official chart gives a ServiceAccount of any namespace the service identity of its name, if the account matches
``connectInject.aclBindingRuleSelector``. The chart writes that value into a shell script without quotes. So the value
is one word of the shell, and an expression with spaces needs quotes of its own.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from meshkit.mesh.consul.consul_names import RESERVED_SERVICES

KEY = "aclBindingRuleSelector"
CHART_DEFAULT = "serviceaccount.name!=default"
RESERVED_NAMES = f'serviceaccount.name not matches "{RESERVED_SERVICES}"'


def create_selector(injector: Mapping[str, Any]) -> str:
    """Return the selector for the values below ``connectInject``. The user's selector can only exclude more names."""
    theirs = _unquote(str(injector.get(KEY, CHART_DEFAULT) or "").strip())
    return shlex.quote(f"({theirs}) and {RESERVED_NAMES}" if theirs else RESERVED_NAMES)


def _unquote(value: str) -> str:
    """Return the expression that the shell would pass to Consul. Keep a value that is no single word as it is."""
    with suppress(ValueError):
        if len(words := shlex.split(value)) == 1:
            return words[0]
    return value
