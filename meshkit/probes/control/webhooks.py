"""Check a schedule's webhook before its installation, and let the agents send a test message."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control import agent_reader, probe_credentials, schedule_release
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.outages.outage_settings import Webhook
from meshkit.probes.pod.outages import outage_notifications
from meshkit.probes.pod.outages.outage_notifications import Receiver

COMMAND = tuple(AGENT.create_command("notify", "--config", "/config/agent.json"))
TIMEOUT_S = 2 * outage_notifications.SEND_TIMEOUT_S + 30.0


def check(session: AnySession, webhook: Webhook | None, clusters: Iterable[Cluster]) -> None:
    """Raise UsageError unless each of these clusters has a valid URL."""
    if webhook is None:
        return

    def check_cluster(cluster: Cluster) -> None:
        secret = probe_credentials.require_secret(session, cluster, webhook.url)
        try:
            Receiver.parse(webhook, secret)
        except MeshkitError as error:
            raise UsageError(
                error.text, probe_credentials.create_secret_hint(cluster, webhook.url), scope=cluster.name
            ) from None

    session.each(check_cluster, clusters)


def send_test(session: AnySession) -> tuple[str, ...]:
    """Send a test message from each cluster whose schedule has a webhook, and return these clusters."""
    sent = session.each(lambda cluster: _send_test(session, cluster))
    if not any(sent.values()):
        hint = "add the key webhook to your probes.yaml. To see an example, run: meshkit probe schedule --help"
        raise MeshkitError("found no schedule with a webhook", hint)
    return tuple(name for name in sent if sent[name])


def _send_test(session: AnySession, cluster: Cluster) -> bool:
    found = schedule_release.read_schedule(session, cluster)
    if found is None or found.outages.webhook is None:
        return False
    pod = agent_reader.find_agent_pod(session, cluster)
    with session.kube[cluster.name].exec(pod, cluster.namespace, AGENT_CONTAINER, COMMAND) as execution:
        execution.send(b"send\n")
        lines = list(execution.lines(time.monotonic() + TIMEOUT_S, lambda: False))
    if problem := json.loads(lines[-1])["error"]:
        change = probe_credentials.create_secret_hint(cluster, found.outages.webhook.url)
        raise MeshkitError(problem, f"repair the receiver. To change its URL, {change}", scope=cluster.name)
    return True
