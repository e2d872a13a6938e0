"""Recognize the proxies of service meshes, and evaluate Istio's AuthorizationPolicies for one request.

Such a proxy accepts a pod's connections whether or not the destination does, so an open connection shows nothing.
It also exempts its own user. The trace's container must therefore run as a user that is treated like the application.

The rules are those of https://istio.io/v1.10/docs/reference/config/security/authorization-policy. A match is None if
it depends on something that the trace doesn't know, such as the claims of a JWT.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from meshkit.base.kubernetes import Manifest, get_containers, get_value
from meshkit.diagnosis.trace.plain.plain_arguments import is_in_range

MESHES = {"istio-proxy": "Istio", "linkerd-proxy": "Linkerd", "consul-dataplane": "Consul", "kuma-sidecar": "Kuma"}
EXEMPT_IDS = frozenset({1337, 2102, 5995, 5678})
"""The default users and groups of these proxies. Their connections bypass the proxy."""

REDIRECTORS = frozenset({"istio-init", "linkerd-init", "consul-connect-inject-init", "kuma-init"})
"""The init containers that redirect a pod's connections to the proxy. Without one, a network plugin does that."""


def find_mesh(pod: Manifest) -> str:
    """Return the name of the mesh that intercepts a pod's connections, or an empty string."""
    if (pod["metadata"].get("annotations") or {}).get("ambient.istio.io/redirection") == "enabled":
        return "Istio"
    unfinished = _list_unfinished(pod)
    if any(each["name"] in REDIRECTORS for each in unfinished) or _find_bypass(pod):
        return ""
    return next((MESHES[each["name"]] for each in get_containers(pod) if each["name"] in MESHES), "")


def find_init_container(pod: Manifest) -> Manifest | None:
    """Return the init container for which a pod waits. The container may be between two attempts."""
    return next(iter(_list_unfinished(pod)), None)


def is_proxy_waiting(pod: Manifest) -> bool:
    """Return whether an init container's connections are redirected to a proxy that only starts after it."""
    unfinished = _list_unfinished(pod)
    later = (*unfinished[1:], *pod["spec"]["containers"])
    return bool(unfinished and find_mesh(pod)) and any(each["name"] in MESHES for each in later)


def get_application(pod: Manifest) -> Manifest:
    """Return the init container for which a pod waits, its default container, or the first one that is not a proxy."""
    if (waiting := find_init_container(pod)) and waiting["name"] not in MESHES:
        return waiting
    default = (pod["metadata"].get("annotations") or {}).get("kubectl.kubernetes.io/default-container")
    return min(get_containers(pod), key=lambda each: (each["name"] != default, each["name"] in MESHES))


def choose_user(pod: Manifest) -> int:
    """Return a non-root ID that bypasses the proxy only if a waiting init container does.

    Prefer the application's ID, which OpenShift requires.
    """
    exempt = _get_exempt_ids(pod)
    own = [(each.get("securityContext") or {}).get("runAsUser") for each in (get_application(pod), pod["spec"])]
    users = (int(user) for user in (*own, *range(65_532, 65_000, -1)) if user and user not in exempt)
    return _find_bypass(pod) or next(users)


def _get_exempt_ids(pod: Manifest) -> set[int | None]:
    proxies = [each.get("securityContext") or {} for each in get_containers(pod) if each["name"] in MESHES]
    return {*EXEMPT_IDS, *(each.get(key) for each in proxies for key in ("runAsUser", "runAsGroup"))}


def _find_bypass(pod: Manifest) -> int:
    """Return the proxy's ID if the waiting init container uses it to connect before the proxy starts, or else 0."""
    waiting = find_init_container(pod)
    if not waiting or waiting["name"] in MESHES:
        return 0
    own = (get_value(waiting, f"securityContext.{key}") for key in ("runAsUser", "runAsGroup"))
    return next((int(each) for each in own if each and each in _get_exempt_ids(pod)), 0)


def _list_unfinished(pod: Manifest) -> list[Manifest]:
    """Return the init containers of a starting pod that have not succeeded, and its sidecars that have not started."""
    if get_value(pod, "status.phase") != "Pending":
        return []
    statuses = {each["name"]: each for each in pod["status"].get("initContainerStatuses") or ()}

    def is_done(container: Manifest) -> bool:
        status = statuses.get(container["name"], {})
        if container.get("restartPolicy") == "Always":
            return bool(status.get("started"))
        return bool(get_value(status, "state.terminated.exitCode") == 0)

    return [each for each in pod["spec"].get("initContainers") or () if not is_done(each)]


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
