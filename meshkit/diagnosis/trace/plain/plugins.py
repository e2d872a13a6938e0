"""Apply the ways in which the network plugins of AKS, EKS and GKE differ from the definition of NetworkPolicies.

Their settings can change this behavior, so a difference makes a decision unknown instead of reversing it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Literal

from meshkit.base.kubernetes import Manifest, get_labels
from meshkit.diagnosis.trace.plain.path import Backend
from meshkit.diagnosis.trace.plain.policies import Decision, Direction, Flow, Party, decide

Plugin = Literal["", "Cilium", "EKS"]
GROUPS: dict[str, Plugin] = {"cilium.io": "Cilium", "networking.k8s.aws": "EKS"}
IGNORED_BY_CILIUM = re.compile(
    r"io\.kubernetes|(topology\.|.*beta\.)?kubernetes\.io|k8s\.io|annotation|etcd_node|pod-template-(hash|generation)"
    r"|controller-revision-hash|(batch\.kubernetes\.io/)?(controller-uid|job-completion-index)"
    r"|statefulset\.kubernetes\.io/pod-name|apps\.kubernetes\.io/pod-index"
)
"""The starts of label keys in https://github.com/cilium/cilium/blob/main/pkg/labelsfilter/filter.go."""


def find_plugin(groups: Collection[str]) -> Plugin:
    """Return the plugin that a cluster's API groups indicate. All EKS clusters have their group, even with Cilium."""
    return next((plugin for group, plugin in GROUPS.items() if group in groups), "")


def decide_with(plugin: Plugin, policies: Sequence[Manifest], flow: Flow, direction: Direction) -> Decision:
    """Evaluate the policies of one direction, and doubt a rule that the plugin probably doesn't apply."""
    decision = decide(policies, flow, direction)
    if plugin == "Cilium" and decision.is_allowed and flow.client.address != flow.server.address:
        for seen, reason in _list_views_of_cilium(flow, direction):
            if decide(policies, seen, direction).is_allowed is False:
                return Decision(None, f"{decision.text}, but {reason}", is_doubted=True)
    if plugin == "EKS" and direction == "egress" and flow.service and not flow.server.is_unidentified:
        is_open = _opens_cluster_ip(policies, flow, flow.service)
        if decision.is_allowed and is_open is False:
            reason = f"EKS opens {flow.service} only for a rule that matches its selector, or its cluster IP and port"
            return Decision(None, f"{decision.text}, but {reason}", is_doubted=True)
        if decision.is_allowed is False and is_open:
            return Decision(None, f"{decision.text}, but on EKS a rule opens the cluster IP of {flow.service}")
    return decision


def _list_views_of_cilium(flow: Flow, direction: Direction) -> Iterator[tuple[Flow, str]]:
    """Yield the flow without the facts that Cilium ignores, each time with the reason."""
    own, peer = flow.get_sides(direction)
    if peer.pod or peer.is_node:
        peer = replace(peer, address="")
        yield flow.with_sides(direction, own, peer), "with Cilium, no ipBlock matches the cluster's pods or nodes"
    seen = flow.with_sides(direction, _remove_ignored(own), _remove_ignored(peer))
    yield seen, "Cilium ignores a label that the policy needs, such as a zone or a pod's name"


def _remove_ignored(party: Party) -> Party:
    if not party.pod:
        return party
    labels = {key: value for key, value in get_labels(party.pod).items() if not IGNORED_BY_CILIUM.match(key)}
    return replace(party, pod=party.pod | {"metadata": party.pod["metadata"] | {"labels": labels}})


def _opens_cluster_ip(policies: Sequence[Manifest], flow: Flow, service: Backend) -> bool | None:
    """Return whether EKS lets the client connect to a Service. It filters packets before their translation.

    https://github.com/aws/amazon-network-policy-controller-k8s/blob/main/pkg/resolvers/endpoints.go
    """
    by_address = Flow(flow.client, Party(service.spec["clusterIP"]), service.port, flow.protocol)
    if decide(policies, by_address, "egress").is_allowed:
        return True
    if not flow.server.pod:
        return False
    metadata = {"name": service.name, "namespace": service.namespace, "labels": service.spec.get("selector")}
    pod = flow.server.pod | {"metadata": metadata}
    by_selector = replace(flow, server=replace(flow.server, address="", pod=pod))
    return decide([_keep_translated(each) for each in policies], by_selector, "egress").is_allowed


def _keep_translated(policy: Manifest) -> Manifest:
    """Return a policy with the rules that EKS translates to Services: those with peers, and without port ranges."""
    spec = policy["spec"]
    rules = [
        rule | {"ports": [port | {"endPort": None} for port in rule.get("ports") or ()]}
        for rule in spec.get("egress") or ()
        if rule.get("to")
    ]
    return policy | {"spec": spec | {"egress": rules}}
