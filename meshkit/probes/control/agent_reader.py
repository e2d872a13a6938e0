"""Find a cluster's agents, and read their schedule and their pages.

Commands work with the agents of meshkit 0.4.0 and later. An older agent lacks pages, and would ignore some options of
probes. Its pod has the version in a label, so finding the pod also refuses such an agent, without a further request.
"""

from __future__ import annotations

import json
import re
from http import HTTPStatus
from typing import Any

from meshkit.base.errors import MeshkitError, NotFoundError, UnreachableError, UsageError
from meshkit.base.files import formats
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import (
    AGENT_CONTAINER,
    AGENT_PORT,
    PROBE_RELEASE,
    PROBE_SELECTOR,
    SCHEDULE_RELEASE,
)

UNPARSABLE = "can't parse the response of the probe agent"
UNSUPPORTED_CHART = re.compile(rf"{PROBE_RELEASE}-0\.[0-3]\.")


class NoAgentError(UnreachableError):
    """The cluster responds, but its agent is not ready or too old."""


def find_agent_pod(session: AnySession, cluster: Cluster) -> str:
    """Return the name of a pod whose agent is ready. Raise NoAgentError if there is none, or if it is too old."""
    for pod in _list_pods(session, cluster):
        states = pod.get("status", {}).get("containerStatuses", ())
        if any(state["name"] == AGENT_CONTAINER and state.get("ready") for state in states):
            return str(pod["metadata"]["name"])
    hint = choose_hint(cluster, "reinstall the probe agent: meshkit federate")
    raise NoAgentError("no probe agent is ready", hint=hint, scope=cluster.name)


def refuse_old_agent(session: AnySession, cluster: Cluster) -> None:
    """Raise NoAgentError if a cluster's agent is too old, whether it is ready or not."""
    _list_pods(session, cluster)


def _list_pods(session: AnySession, cluster: Cluster) -> list[Manifest]:
    """Return the agent's pods, except for old ones. Raise NoAgentError if all of them are old."""
    pods = session.kube[cluster.name].list("Pod", cluster.namespace, selector=PROBE_SELECTOR)
    supported = [pod for pod in pods if not UNSUPPORTED_CHART.match(get_value(pod, "metadata.labels.chart") or "")]
    if pods and not supported:
        raise _create_age_error(cluster)
    return supported


def _create_age_error(cluster: Cluster) -> NoAgentError:
    """Return an error whose text names the command too, because reports show no hint for a missing cluster."""
    command = "meshkit federate"
    hint = f"update the mesh probes: {command}"
    if isinstance(cluster, PlainCluster):
        command = "meshkit probe schedule"
        hint = f"install the schedule again, with the same clusters and files as before: {command}"
    text = f"the probe agent is older than meshkit 0.4.0, and needs an update with {command}"
    return NoAgentError(text, hint=hint, scope=cluster.name)


def read_page(session: AnySession, cluster: Cluster, path: str, pod: str = "") -> Any:
    """Return a JSON document from the agent in a pod (default: the ready one)."""
    pod = pod or find_agent_pod(session, cluster)
    status, body = session.kube[cluster.name].pod_get(pod, cluster.namespace, AGENT_PORT, path)
    if status != HTTPStatus.OK:
        kind = NotFoundError if status == HTTPStatus.NOT_FOUND else UnreachableError
        raise kind(f"the probe agent returned HTTP status {status}", scope=cluster.name)
    try:
        return json.loads(body)
    except ValueError as error:
        raise UnreachableError(UNPARSABLE, scope=cluster.name) from error


def choose_hint(cluster: Cluster, in_federation: str) -> str:
    """Return the hint for an agent that doesn't work. Commands for federations don't help with plain clusters."""
    show = f"{kubectl(cluster.context, cluster.namespace)} describe deployments,pods -l {PROBE_SELECTOR}"
    return f"look for the cause: {show}" if isinstance(cluster, PlainCluster) else in_federation


def read_schedule_map(session: AnySession, cluster: Cluster) -> Manifest | None:
    """Return the ConfigMap with the schedule. Raise MeshkitError if it has a newer format."""
    found = session.kube[cluster.name].get(Ref("ConfigMap", SCHEDULE_RELEASE, cluster.namespace))
    formats.SCHEDULE.check_object(found, "ConfigMap", cluster.name)
    return found


def read_name(session: AnySession, cluster: Cluster) -> str:
    """Return the cluster's name in its agent's results, or an empty string. Refuse a federation's agent."""
    found = session.kube[cluster.name].get(Ref("ConfigMap", PROBE_RELEASE, cluster.namespace))
    if found is None:
        return ""
    if "sidecar.json" in (found.get("data") or {}):
        text = f"the mesh probe in namespace {cluster.namespace} belongs to a federation"
        raise UsageError(text, hint="choose another namespace with --namespace", scope=cluster.name)
    try:
        settings = json.loads(found["data"]["agent.json"])
        formats.AGENT_CONFIG.check(settings.get("format"), f"ConfigMap {PROBE_RELEASE}", cluster.name)
        return str(settings["source"])
    except (KeyError, ValueError, TypeError, AttributeError) as error:
        show = f"{kubectl(cluster.context, cluster.namespace)} get configmap {PROBE_RELEASE} -o yaml"
        text = f"ConfigMap {PROBE_RELEASE} is not the configuration of a probe agent"
        raise MeshkitError(text, f"choose another namespace, or inspect it: {show}", scope=cluster.name) from error
