"""Describe the pods that serving proxies avoid, because they hang or fail while their siblings work."""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.services.expose.pod.status_page import AvoidedPod


def merge(reported: Iterable[AvoidedPod]) -> list[AvoidedPod]:
    """Return each pod once, with the report of the proxy that has counted the most failures."""
    by_address = {each["address"]: each for each in sorted(reported, key=lambda each: each["outcomes"]["failed"])}
    return [by_address[address] for address in sorted(by_address)]


def find_name(avoided: AvoidedPod, pods: Iterable[Manifest]) -> str:
    """Return the name of the running pod with this address, or an empty string. Finished pods keep old addresses."""
    running = (pod for pod in pods if get_value(pod, "status.phase") == "Running")
    return next((get_name(pod) for pod in running if get_value(pod, "status.podIP") == avoided["address"]), "")


def describe(avoided: AvoidedPod, name: str) -> str:
    """Return the pod, and why the proxies avoid it. Without a name, use the address."""
    outcomes = avoided["outcomes"]
    subject = f"pod {name}" if name else f"endpoint {avoided['address']}"
    outcome = "got no response" if outcomes["unanswered"] == outcomes["failed"] else "failed"
    return f"{subject}, because {outcomes['failed']} of its {outcomes['requests']} requests {outcome}"
