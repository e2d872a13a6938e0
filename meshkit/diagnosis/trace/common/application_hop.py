"""Decide why requests don't reach the application, for all three kinds of paths.

Every path ends in the same way: a Service selects pods, one of them is ready, and a program in it listens on the
target port. Each tracer puts what it has read about this hop into a ``Destination``, whose properties detect the
faults. The tracer only adds its own code and words, because the fix depends on who forwards the request: kube-proxy,
a sidecar or an exposure's proxy. If only some pods fail, a node, zone, image or revision that only they have often
explains why.

A detection is false while its data is unknown. Whether a response is the application's own is no part of this module,
because each tracer has other evidence for that: Envoy's counters, the proxies' error header, or a port forward.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from meshkit.base.kubernetes import Manifest, get_containers, get_labels, get_name, get_value, is_ready

ANY_IPV4 = "0.0.0.0"  # noqa: S104 - an address that other programs listen on
ANY_IPV6 = frozenset({"::", "0:0:0:0:0:0:0:0"})
"""A listener on all IPv6 addresses usually accepts IPv4 too."""

TRAIT_LABELS = {
    "topology.kubernetes.io/zone": "zone",
    "pod-template-hash": "revision",
    "controller-revision-hash": "revision",
}

T = TypeVar("T")


@dataclass(frozen=True)
class Destination:
    """What a tracer has read about the Service at the end of a path, or about the sockets of one of its pods."""

    selector: Mapping[str, str] = field(default_factory=dict)
    target_port: int | str | None = None
    pods: Sequence[Manifest] | None = None
    """The pods that the selector matches, or None if they are unknown."""
    address: str = ""
    port: int = 0
    """The address and the port in the pod to which requests go."""
    listeners: Collection[tuple[str, int]] | None = None
    """The addresses and ports on which that pod listens, or None if they are unknown."""

    @property
    def selects_no_pod(self) -> bool:
        """Whether the Service has a selector, but no pod with these labels exists."""
        return bool(self.selector) and self.pods is not None and not self.pods

    def select_workloads(self, workloads: Iterable[Manifest]) -> list[Manifest]:
        """Return the workloads whose pods the selector would match. Without one, the selector itself is wrong."""
        return [
            each
            for each in workloads
            if self.selector.items() <= (get_value(each, "spec.template.metadata.labels") or {}).items()
        ]

    @property
    def lacks_named_port(self) -> bool:
        """Whether the target port is a name that none of the pods has."""
        if not self.pods or not isinstance(self.target_port, str):
            return False
        return not any(find_port(pod, self.target_port) for pod in self.pods)

    @property
    def has_only_unready_pods(self) -> bool:
        """Whether the Service has pods, but all of them are terminating or not ready."""
        if not self.pods:
            return False
        return not any(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in self.pods)

    @property
    def is_listening(self) -> bool:
        """Whether the pod accepts connections to the address and the port."""
        return self.port in self.reachable_ports

    @property
    def is_refusing(self) -> bool:
        """Whether the pod's sockets are known, and none of them accepts these connections."""
        return self.listeners is not None and not self.is_listening

    @property
    def listens_at_other_address(self) -> bool:
        """Whether the pod listens on the port, but only at other addresses, such as loopback."""
        return self.is_refusing and bool(self.bound_addresses)

    @property
    def has_closed_port(self) -> bool:
        """Whether the pod listens on the port at no address. It may listen on other ``ports``."""
        return self.is_refusing and not self.bound_addresses

    @property
    def bound_addresses(self) -> list[str]:
        """The addresses at which the pod listens on the port."""
        return sorted(address for address, port in self.listeners or () if port == self.port)

    @property
    def ports(self) -> list[int]:
        """The ports on which the pod listens at any address."""
        return sorted({port for _, port in self.listeners or ()})

    @property
    def reachable_ports(self) -> list[int]:
        """The ports on which the pod accepts connections to the address."""
        accepting = {self.address, *ANY_IPV6}
        if ":" not in self.address:
            accepting.add(ANY_IPV4)
        return sorted({port for address, port in self.listeners or () if address in accepting})


def find_port(pod: Manifest, name: str, protocol: str = "TCP") -> int | None:
    """Return the number of a pod's named port."""
    ports = (port for container in get_containers(pod) for port in container.get("ports") or ())
    named = (port for port in ports if (port.get("name"), port.get("protocol", "TCP")) == (name, protocol))
    return next((port["containerPort"] for port in named), None)


def find_distinguishing(affected: Sequence[Collection[T]], others: Sequence[Collection[T]]) -> list[T]:
    """Return the traits that all affected pods have, and none of the others. Without others, no trait stands out."""
    if not affected or not others:
        return []
    shared = (trait for trait in affected[0] if all(trait in each for each in affected))
    return [trait for trait in shared if not any(trait in each for each in others)]


def describe_shared(failing: Sequence[Manifest], working: Sequence[Manifest]) -> str:
    """Return the node, zone, image, workload or revision that only all failing pods have, or an empty string."""
    shared = find_distinguishing([*map(_list_traits, failing)], [*map(_list_traits, working)])
    if owners := find_distinguishing(
        [[get_workload(pod)] for pod in failing], [[get_workload(pod)] for pod in working]
    ):
        shared = [each for each in shared if not each.startswith("revision ")]  # each workload has its own
        shared += [f"the owner {each}" for each in owners if each]
    subject = "pods have" if len(failing) > 1 else "pod has"
    return f"only the affected {subject} {' and '.join(sorted(shared))}" if shared else ""


def get_workload(pod: Manifest) -> str:
    """Return the kind and the name of a pod's workload, such as ``Deployment web``, or an empty string."""
    for owner in pod["metadata"].get("ownerReferences") or ():
        revision = get_labels(pod).get("pod-template-hash")
        if owner.get("kind") == "ReplicaSet" and revision:
            return f"Deployment {owner['name'].removesuffix(f'-{revision}')}"
        return f"{owner.get('kind')} {owner['name']}"
    return ""


def find_foreign(failing: Sequence[Manifest], working: Sequence[Manifest], refused_port: int = 0) -> list[str]:
    """Return the workloads of the failing pods, if all of them run another application than the working pods.

    A canary has its own workload too. But it has the same program, and declares or opens the Service's port.
    """
    own = set(map(get_workload, working))

    def is_foreign(pod: Manifest) -> bool:
        ports = {port["containerPort"] for each in get_containers(pod) for port in each.get("ports") or ()}
        has_other_program = all(_list_repositories(pod).isdisjoint(_list_repositories(each)) for each in working)
        return get_workload(pod) not in own and (has_other_program or refused_port not in {0, *ports})

    if not working or not all(map(is_foreign, failing)):
        return []
    return sorted({get_workload(pod) or f"pod {get_name(pod)}" for pod in failing})


def _list_repositories(pod: Manifest) -> set[str]:
    """Return the last part of each image's name, without its tag. A mirror changes the other parts."""
    images = (each.get("image", "") for each in get_value(pod, "spec.containers") or ())
    return {re.split("[:@]", image.rpartition("/")[2])[0] for image in images}


def _list_traits(pod: Manifest) -> set[str]:
    traits = [("node", get_value(pod, "spec.nodeName"))]
    traits += [("image", each.get("image")) for each in get_value(pod, "spec.containers") or ()]
    traits += [(name, get_labels(pod).get(label)) for label, name in TRAIT_LABELS.items()]
    return {f"{name} {value}" for name, value in traits if value}
