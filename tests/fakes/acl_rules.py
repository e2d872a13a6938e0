"""Evaluate the ACL rules of a token like Consul with the default policy deny."""

from __future__ import annotations

import re
from collections.abc import Mapping

from meshkit.clusters.backends.client_protocols import Manifest

RULE = re.compile(r'(\w+?)(_prefix)?(?: "([^"]*)" \{ policy)? = "(\w+)"(?: intentions = "\w+")?')
IDENTITY = """
service "NAME" { policy = "write" }
service "NAME-sidecar-proxy" { policy = "write" }
service_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
"""
MANAGEMENT = 'acl = "write" service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }'
PRECEDENCE = ("read", "write", "deny")

Rule = tuple[str, str, str, str]
"""A resource, ``_prefix`` or an empty string, a name and a policy."""


def list_rules(token: Manifest, policies: Mapping[str, Manifest], datacenter: str) -> list[Rule]:
    """Return the rules of a token's policies and service identities that apply in a datacenter."""
    known = {"global-management": {"Rules": MANAGEMENT}, **policies}
    parts = [known[each["Name"]] for each in token.get("Policies") or ()]
    parts += [
        each | {"Rules": IDENTITY.replace("NAME", each["ServiceName"])} for each in token.get("ServiceIdentities") or ()
    ]
    applied = (part for part in parts if datacenter in (part.get("Datacenters") or [datacenter]))
    return [rule for part in applied for rule in RULE.findall(part["Rules"])]


def is_allowed(rules: list[Rule], resource: str, name: str, access: str) -> bool:
    """Return whether the most specific rule grants an access. Reading a service includes reading its intentions."""
    resource = "service" if (resource, access) == ("intention", "read") else resource
    matches = [
        (not prefix, len(segment), PRECEDENCE.index(policy))
        for kind, prefix, segment, policy in rules
        if kind == resource and (name.startswith(segment) if prefix else name == segment)
    ]
    return bool(matches) and PRECEDENCE[max(matches)[2]] in ("write", access)
