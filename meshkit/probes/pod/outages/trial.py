"""Send a test message from an agent's pod, for ``meshkit probe schedule test``."""

from __future__ import annotations

import json
import sys
from dataclasses import replace
from time import time

from meshkit.base.errors import MeshkitError
from meshkit.probes import packed_schedule
from meshkit.probes.pod import config, schedule
from meshkit.probes.pod.config_maps import ConfigMapClient
from meshkit.probes.pod.outages.receiver import Receiver
from meshkit.probes.pod.outages.tasks import create_sender


def run(settings: config.Config) -> int:
    """Send the message after a line on stdin, and print the error or an empty string as JSON."""
    if not sys.stdin.readline():
        return 1
    problem = ""
    try:
        _send(settings)
    except MeshkitError as error:
        problem = error.text
    sys.stdout.write(json.dumps({"error": problem}) + "\n")
    return 0


def _send(settings: config.Config) -> None:
    api = ConfigMapClient(settings.kubernetes)
    outages = schedule.parse(
        packed_schedule.read(api.get(settings.kubernetes.schedule), packed_schedule.PROBES)
    ).outages
    if outages.webhook is None:
        raise MeshkitError("the schedule has no webhook")
    receiver = Receiver.parse(outages.webhook, api.read_secret(outages.webhook.url.secret))
    message = create_sender(settings, outages).create_test(time())
    receiver.send(message)
    if outages.webhook.format == "alertmanager":  # otherwise, the receiver would keep an incident open
        receiver.send(replace(message, ended=time()))
