"""Read and evaluate the health of clusters without a federation."""

from __future__ import annotations

from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.errors import UsageError
from meshkit.base.model.federation_state import FederationState
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.health import health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.mesh.federation.caller import Caller


def read_plain_status(caller: Caller, choice: ClusterChoice) -> FederationState:
    """Return the evaluated state of clusters without a federation."""
    found = choice.connect_to_agents(caller)
    observation = health_reader.read_plain(found.session, found.clusters, found.errors, choice.options)
    observation.require_permissions()
    if choice.namespace and not observation.schedules:
        _require_namespace(found.session, choice.namespace)
    return evaluate(observation)


def _require_namespace(session: AnySession, namespace: str) -> None:
    """Raise UsageError if no cluster has the namespace. A typing error must not look like a healthy result."""
    found, _ = session.try_each(lambda cluster: session.kube[cluster.name].get(Ref("Namespace", namespace)))
    if found and not any(found.values()):
        hint = "correct --namespace, or remove it to use the namespace meshkit-probes"
        raise UsageError(f"namespace {namespace} does not exist", hint)
