"""Read the stored outcomes of the test whether other namespaces can connect to imported ports."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.base.model.exposure import EVERYONE, Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy import field_managers
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_config
from meshkit.services.expose.planning.exposure_objects import create_policy, is_current
from meshkit.services.expose.pod.proxy_names import PROXY

ANNOTATION = "meshkit.dev/isolation"
ISOLATED = "isolated"
OPEN = "open"
UNKNOWN = "unknown"
ALLOWED = "allowed"
"""The outcome if the namespace is isolated, but the exposure's own options admit the mesh probe."""

NOT_TESTED = "not tested"

NOT_ISOLATED = "exposure_not_isolated"

NO_POLICY = f"NetworkPolicy {PROXY} is missing"
EDITED_POLICY = f"NetworkPolicy {PROXY} was edited by hand"
RESTORE_POLICY = "meshkit federate"


def read(context: Context, place: Place) -> dict[str, str]:
    """Return the stored outcomes of a namespace by exposure."""
    return parse(read_policy(context, place))


def read_policy(context: Context, place: Place) -> Manifest | None:
    """Return the NetworkPolicy of a namespace's proxies, or None."""
    return context.kube[place.datacenter].get(Ref("NetworkPolicy", PROXY, place.namespace))


def find_policy_fault(context: Context, place: Place, policy: Manifest | None) -> str:
    """Return NO_POLICY, EDITED_POLICY or an empty string. The controller of shared proxies undoes edits itself."""
    if policy is None:
        return NO_POLICY
    if context.federation.is_shared(place) or not field_managers.is_edited(policy):
        return ""
    site = proxy_config.describe_site(context.federation, context.get_cluster(place.datacenter), place)
    return "" if is_current(create_policy(site, context.federation.exposures), policy) else EDITED_POLICY


def keep_openings(stored: Mapping[str, str]) -> dict[str, str]:
    """Return the outcomes that still count after an edit of the policy."""
    return {name: each for name, each in stored.items() if each == OPEN}


def parse(policy: Manifest | None) -> dict[str, str]:
    """Return the outcomes in a NetworkPolicy by exposure. A damaged annotation counts as no test."""
    text = (get_value(policy, "metadata.annotations") or {}).get(ANNOTATION, "{}")
    try:
        return {name: each for name, each in json.loads(text).items() if each in (ISOLATED, OPEN, UNKNOWN, ALLOWED)}
    except (ValueError, AttributeError, RecursionError):
        return {}


def get_outcome(exposure: Exposure, place: Place, stored: Mapping[str, str]) -> str:
    """Return the outcome for an exposure in a calling namespace, from the result of ``read``."""
    if exposure.is_shared:  # one policy guards all ports, and the test uses that of the cluster's controller
        outcome = next(iter(stored.values()), NOT_TESTED)
        return ALLOWED if outcome == ISOLATED and exposure.allowed_ranges else outcome
    return ALLOWED if is_public(exposure, place) else stored.get(exposure.name, NOT_TESTED)


def describe_opening(exposure: Exposure, place: str) -> str:
    """Return what the outcome ``OPEN`` means."""
    if exposure.is_shared:
        return "pods of other namespaces can call each exported Service"
    return f"pods outside {place} can call {exposure.hostname}"


def describe_enforcement(dc: Datacenter) -> str:
    """Return how to turn on the enforcement of NetworkPolicies on a datacenter's platform."""
    platform = get_platform(dc.platform)
    if platform and platform.enforcement:
        return f"to enforce NetworkPolicies on {platform.title}, {platform.enforcement}"
    return "to enforce NetworkPolicies, use a network plugin that supports them, such as Calico or Cilium"


def describe_admission(dc: Datacenter) -> str:
    """Return how to accept that all pods of a datacenter can call its imports."""
    command = f"meshkit federate {shlex.quote(dc.context or dc.name)} --admit-all-pods"
    return f"admit all pods of {dc.name} on purpose, with 'admitAllPods: true' in mesh.yaml or: {command}"


def is_public(exposure: Exposure, place: Place) -> bool:
    """Return whether the exposure admits all pods of a calling cluster."""
    return EVERYONE in exposure.allowed and exposure.is_routed(place)
