"""Evaluate Istio's AuthorizationPolicies for one request.

The rules are those of https://istio.io/v1.10/docs/reference/config/security/authorization-policy. A match is None if
it depends on something that the trace doesn't know, such as the claims of a JWT.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.diagnosis.trace.plain.arguments import is_in_range

Attributes = Mapping[str, str]
"""What is known about a request, by the names of the rules' fields. An absent identity is an empty string."""

FIELDS_OF_CONDITIONS = {
    "source.principal": "principals",
    "source.namespace": "namespaces",
    "source.ip": "ipBlocks",
    "destination.port": "ports",
    "request.auth.principal": "requestPrincipals",
}


@dataclass(frozen=True)
class Authorization:
    """The policies that apply to a pod, and the request that its proxy denied."""

    policies: Sequence[Manifest]
    attributes: Attributes

    def select(self, action: str) -> list[Manifest]:
        """Return the enforced policies with an action."""
        return [
            each
            for each in self.policies
            if (get_value(each, "spec.action") or "ALLOW") == action
            and (each["metadata"].get("annotations") or {}).get("istio.io/dry-run") != "true"
        ]

    def match(self, action: str) -> bool | None:
        """Return whether a rule of a policy with this action matches the request."""
        return _match_any(found for policy in self.select(action) for found in self.match_rules(policy))

    def match_rules(self, policy: Manifest) -> list[bool | None]:
        """Return whether each rule of a policy matches the request."""
        return [self._match_rule(rule or {}) for rule in get_value(policy, "spec.rules") or ()]

    def assume(self, *unknown: str) -> Authorization:
        """Return the authorization of a request in which these attributes can have any value."""
        return Authorization(
            self.policies, {key: value for key, value in self.attributes.items() if key not in unknown}
        )

    def _match_rule(self, rule: Manifest) -> bool | None:
        sources = _match_any(self._match_fields(each.get("source")) for each in rule.get("from") or [{}])
        operations = _match_any(self._match_fields(each.get("operation")) for each in rule.get("to") or [{}])
        return _match_all([sources, operations, *map(self._match_condition, rule.get("when") or ())])

    def _match_fields(self, fields: Manifest | None) -> bool | None:
        results = []
        for key, patterns in (fields or {}).items():
            name = key.removeprefix("not")
            results.append(self._match_field(name[:1].lower() + name[1:], patterns, is_negated=name != key))
        return _match_all(results)

    def _match_condition(self, condition: Manifest) -> bool | None:
        name = FIELDS_OF_CONDITIONS.get(condition.get("key", ""), "")
        included = self._match_field(name, condition.get("values"), is_negated=False)
        return _match_all([included, self._match_field(name, condition.get("notValues"), is_negated=True)])

    def _match_field(self, name: str, patterns: Sequence[str] | None, *, is_negated: bool) -> bool | None:
        if not patterns:
            return True
        if name not in self.attributes:
            return None
        found = _match_any(_match_pattern(name, self.attributes[name], str(each)) for each in patterns)
        return None if found is None else found != is_negated


def _match_pattern(name: str, value: str, pattern: str) -> bool | None:
    if name == "ipBlocks":
        return is_in_range(value, pattern)
    if "{" in pattern:  # a template of a URL path
        return None
    if name == "hosts":
        pattern = pattern.lower()
    if name == "principals" and value and "/ns/" in pattern and not pattern.startswith(("*", "cluster.local/")):
        # Only cluster.local always stands for the mesh's own trust domain.
        is_possible = _match_pattern(name, value, "cluster.local" + pattern[pattern.index("/ns/") :])
        return None if is_possible else False
    if pattern.startswith("*"):
        return bool(value) and value.endswith(pattern[1:])
    return value.startswith(pattern[:-1]) if pattern.endswith("*") else value == pattern


def _match_any(results: Iterable[bool | None]) -> bool | None:
    found = set(results)
    if True in found:
        return True
    return None if None in found else False


def _match_all(results: Iterable[bool | None]) -> bool | None:
    found = set(results)
    if False in found:
        return False
    return None if None in found else True
