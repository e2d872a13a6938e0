"""Find out what a caller may see, and remove other teams' traffic from the pages of shared proxies.

The observer never gets a user's own credentials. A caller shows tokens that only the observer accepts.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from meshkit.base.model.observer_protocol import NAME, NAMESPACE, ON_CALL, TEAM
from meshkit.base.pod.pod_kubernetes import ApiClient, Object
from meshkit.services.expose.pod.proxy_names import EXPORT_SEPARATOR

REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"
REVIEW_S = 30
"""The longest time for which the result of a review is used."""

ON_CALL_USER = f"system:serviceaccount:{NAMESPACE}:{ON_CALL}"
TEAM_USER = re.compile(f"system:serviceaccount:([^:]+):{TEAM}")

COMMON_FIELDS = frozenset(
    {
        *("imports", "exports", "name_failures", "errors", "unapplied", "limits", "reached_limits"),
        *("silent_pods", "detours", "failing_handshakes", "entrance_tests"),
    }
)
"""The lists and mappings that describe a proxy and its ports, and no traffic. All teams get them whole."""


@dataclass(frozen=True)
class Scope:
    """A caller's role: on call, or the member of teams with these namespaces."""

    is_on_call: bool = False
    namespaces: frozenset[str] = frozenset()

    def owns(self, name: str) -> bool:
        """Return whether a port's key, or another name with ``SERVICE_NAMESPACE``, belongs to the caller's export."""
        owners = {part.rpartition(EXPORT_SEPARATOR)[2] for part in name.split(".") if EXPORT_SEPARATOR in part}
        return bool(owners) and owners <= self.namespaces

    def limit_page(self, page: Object) -> Object:
        """Return a shared proxy's page with only the caller's entries. Entries without a known owner are dropped."""
        return {name: value if name in COMMON_FIELDS else self._limit(value) for name, value in page.items()}

    def _limit(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: each for key, each in value.items() if self.owns(key)}
        if isinstance(value, list):
            entries = (each for each in value if isinstance(each, dict))
            return [each for each in entries if self.owns(each.get("key") or each.get("service", ""))]
        return value


def review(api: ApiClient, tokens: Iterable[str]) -> Scope:
    """Return the scope that these tokens prove. It is empty if one is invalid, so that no page is silently partial."""
    period = time.monotonic() // REVIEW_S
    users = {_find_user(api, token, period) for token in tokens}
    if "" in users:
        return Scope()
    teams = filter(None, map(TEAM_USER.fullmatch, users))
    return Scope(is_on_call=ON_CALL_USER in users, namespaces=frozenset(each[1] for each in teams))


def list_teams(api: ApiClient) -> list[str]:
    """Return the namespaces that have a team's ServiceAccount."""
    accounts = api.list_objects("/api/v1/serviceaccounts", fieldSelector=f"metadata.name={TEAM}")
    return [each["metadata"]["namespace"] for each in accounts]


@lru_cache(maxsize=256)
def _find_user(api: ApiClient, token: str, _period: float) -> str:
    status = api.request("POST", REVIEWS, {"spec": {"token": token, "audiences": [NAME]}})["status"]
    is_valid = status.get("authenticated") and NAME in status.get("audiences", ())
    return str(status["user"]["username"]) if is_valid else ""
