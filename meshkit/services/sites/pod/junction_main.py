"""Run the junction in a hub's pod: follow its Secret, the proxies' addresses and the denials, and serve its status."""

from __future__ import annotations

import base64
import json
import os
import threading
import time
from collections.abc import Iterator, Mapping
from functools import partial
from http import HTTPStatus

from meshkit.base.pod import pod_kubernetes, pod_server
from meshkit.base.pod.pod_kubernetes import ApiClient, Object
from meshkit.base.pod.pod_server import Page, create_json_page, create_text_page
from meshkit.base.pod.pod_tasks import Task
from meshkit.services.expose.pod.denial_reader import read_denials
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, CONFIG_KEY, DEFAULT_LIMITS, SELECTOR
from meshkit.services.sites.pod.junction_relay import Junction
from meshkit.services.sites.pod.site_contract import JUNCTION, ONLINE, JunctionStatus

DENIALS_S = 1.0
RETRY_S = 5.0
TEST_S = 7.0
"""The time for the sites' tests. A link that doesn't answer counts as silent before its end."""

POLL_S = 0.02


def main() -> None:
    """Run until SIGTERM."""
    junction = Junction(DEFAULT_LIMITS["memory_bytes"])
    api = ApiClient(pod_kubernetes.find_server())
    Task("configuration", partial(_follow_config, api, junction), 0, max_retry_s=RETRY_S).start()
    Task("proxies", partial(_follow_proxies, api, junction), 0, max_retry_s=RETRY_S).start()
    Task("denials", partial(_read_denials, junction), DENIALS_S).start()
    server = pod_server.create_server("", AGENT_PORT, {"/ready": partial(_get_readiness, junction)})
    server.local_pages = {"/status": partial(get_status, junction)}
    threading.Thread(target=server.serve_forever, daemon=True).start()
    junction.run()


def _follow_config(api: ApiClient, junction: Junction) -> Iterator[None]:
    for found in api.follow(api.get_path("api/v1", "secrets"), fieldSelector=f"metadata.name={JUNCTION}"):
        for secret in found:
            junction.inbox.post(partial(junction.configure, json.loads(base64.b64decode(secret["data"][CONFIG_KEY]))))
        yield


def _follow_proxies(api: ApiClient, junction: Junction) -> Iterator[None]:
    def trim(pod: Object) -> Object:
        """Drop the address of a finished pod, which another pod may have got."""
        status = pod.get("status", {})
        return {"address": "" if status.get("phase") in ("Succeeded", "Failed") else status.get("podIP", "")}

    for pods in api.follow(api.get_path("api/v1", "pods"), trim, labelSelector=SELECTOR):
        junction.inbox.post(partial(junction.set_proxies, {each["address"] for each in pods}))
        yield


def _read_denials(junction: Junction) -> None:
    if junction.config["called"]:  # otherwise, the namespace may have no proxies
        junction.inbox.post(partial(junction.set_denials, read_denials()))


def _get_readiness(junction: Junction, _query: Mapping[str, str]) -> Page:
    if junction.inbox.ask(lambda: junction.config["version"]):
        return create_text_page("ready")
    return create_text_page("the junction has no configuration yet", HTTPStatus.SERVICE_UNAVAILABLE)


def get_status(junction: Junction, query: Mapping[str, str]) -> Page:
    """Return the status. With ``sites``, these first answer, and connect to their offers behind the ports ``keys``."""
    names = query.get("sites", "").split()
    test = os.urandom(8).hex()
    junction.inbox.post(partial(junction.request_tests, names, test, query.get("keys", "").split()))
    deadline = time.monotonic() + TEST_S

    def is_testing(status: JunctionStatus) -> bool:
        asked = (status["sites"][name] for name in names if name in status["sites"])
        return any(each["state"] == ONLINE and each["report"] and test not in each["report"]["tests"] for each in asked)

    while is_testing(status := junction.inbox.ask(junction.describe)) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return create_json_page(status)
