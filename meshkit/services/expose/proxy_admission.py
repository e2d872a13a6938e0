"""Test with server-side dry runs whether a namespace's ResourceQuotas and LimitRanges admit the proxies' pods.

Leave other refusals to the rollout. Admission policies can treat the user differently from a Deployment's controller.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from itertools import product

from meshkit.base.config import proxy_settings
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import find_difference, kubectl
from meshkit.base.model.exposure import Place, ProxySettings
from meshkit.clusters.admitted_workloads import is_unchanged_by
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.programs import pod_specs
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_objects
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.proxy_names import PROXY

EXCEEDED = "exceeded quota"
REFUSAL = re.compile(r"(exceeded|failed) quota|usage per (Container|Pod)|ratio per (Container|Pod)|\.resources\.")
"""The messages of the admission plugins ResourceQuota and LimitRanger, and of a default limit below a request."""

CPU_CHOICES = (
    "",
    "cpuLimit=1",
    "cpuLimit=500m",
    "cpuLimit=250m agentCpuLimit=100m",
    "cpu=250m cpuLimit=250m agentCpu=250m agentCpuLimit=250m",
)
MEMORY_CHOICES = (
    "",
    "memoryLimit=512Mi",
    "memoryLimit=256Mi agentMemoryLimit=128Mi",
    "memory=256Mi memoryLimit=256Mi agentMemory=256Mi agentMemoryLimit=256Mi",
)
"""The settings that a hint can suggest, best first. The last ones satisfy minimums and ratios of LimitRanges."""


def check(context: Context, places: Iterable[Place]) -> None:
    """Raise UsageError if a namespace would refuse the pods that its proxies need. Change nothing."""
    call_each(partial(_check_place, context), sorted(places))


def create_hint(context: Context, place: Place) -> str:
    """Return the hint for pods that a quota or a LimitRange refuses, without tested settings."""
    command = kubectl(context.get_cluster(place.datacenter).context, place.namespace)
    return (
        "make room for all pods and one more, or change their resources with meshkit expose proxies "
        f"{place} --set KEY=VALUE. Show the limits: {command} describe resourcequota,limitrange"
    )


def _check_place(context: Context, place: Place) -> None:
    found = context.kube[place.datacenter].get(Ref("Deployment", PROXY, place.namespace))
    settings = context.federation.get_proxy_settings(place)
    if reason := _find_refusal(context, settings, found, spare=0):
        hint = _suggest(context, settings, found) or create_hint(context, place)
        raise UsageError(f"the namespace refuses the proxies' pods: {reason}", hint, scope=str(place))


def _suggest(context: Context, settings: ProxySettings, found: Manifest | None) -> str:
    """Return a hint with the first settings that the namespace admits, with room for the extra pod of a rollout."""
    for memory, cpu in product(MEMORY_CHOICES, CPU_CHOICES):
        texts = f"{cpu} {memory}".split()
        try:
            changed = proxy_settings.update(settings, texts)
        except UsageError:  # the user's requests exceed these limits
            continue
        if texts and not _find_refusal(context, changed, found, spare=0 if found else 1):
            stored = context.state.identity()
            before = stored.federation.get_proxy_settings(settings.place) if stored else settings
            known = proxy_settings.describe(before).items()
            new = (each for each in proxy_settings.describe(changed).items() if each not in known)
            options = " ".join(f"--set {key}={value}" for key, value in new)
            if options:
                return f"use settings that the namespace admits: meshkit expose proxies {settings.place} {options}"
    return ""


def _find_refusal(context: Context, settings: ProxySettings, found: Manifest | None, *, spare: int) -> str:
    """Return why the namespace refuses the pods that these settings add to a Deployment, or an empty string."""
    place = settings.place
    kube = context.kube[place.datacenter]
    federation = replace(context.federation, proxies=(settings,))
    wanted = proxy_objects.create_deployment(federation, context.get_cluster(place.datacenter), place)
    template = wanted["spec"]["template"]
    count = proxy_objects.choose_replicas(settings, found) + spare
    if found:
        count = max(count - found["spec"]["replicas"], int(_is_replaced(kube, found, template)))
    if count <= 0:
        return ""
    reason = _validate(kube, _create_pod(template, place, copies=1))
    if not reason and count > 1:
        total = _validate(kube, _create_pod(template, place, copies=count))
        reason = f"{total} (for {count} pods)" if EXCEEDED in total else ""
    return "" if EXCEEDED in reason and _has_ending_pods(kube, place) else reason


def _is_replaced(kube: Kube, deployment: Manifest, new: Manifest) -> bool:
    """Return whether a new pod template starts a rollout. ``find_difference`` ignores a removed limit."""
    old = deployment["spec"]["template"]
    before = [each.get("resources") for each in old["spec"]["containers"]]
    after = [each.get("resources") for each in new["spec"]["containers"]]
    is_different = before != after or bool(find_difference(new, old))
    return is_different and not is_unchanged_by(kube, deployment, {"template": new})


def _create_pod(template: Manifest, place: Place, *, copies: int) -> Manifest:
    """Return a pod that needs the resources of several pods, because dry runs don't add up in a quota."""
    containers = [
        each | {"name": f"{each['name']}-{number}", "ports": []} if number else each
        for number in range(copies)
        for each in template["spec"]["containers"]
    ]
    # The proxies' ServiceAccount may not exist yet.
    spec = template["spec"] | {"containers": containers, "serviceAccountName": "default"}
    return pod_specs.create_pod(PROXY, template | {"spec": spec}, namespace=place.namespace)


def _validate(kube: Kube, pod: Manifest) -> str:
    try:
        kube.validate(pod)
    except UnreachableError:
        raise
    except MeshkitError as error:
        if REFUSAL.search(error.text):
            return re.split(r"is (?:forbidden|invalid): ", error.text, maxsplit=1)[-1]
    return ""


def _has_ending_pods(kube: Kube, place: Place) -> bool:
    """Return whether proxies of an earlier rollout still count toward the quota."""
    pods = kube.list("Pod", place.namespace, selector=proxy_names.SELECTOR)
    return any(each["metadata"].get("deletionTimestamp") for each in pods)
