"""Follow the objects of a resource type in a lab cluster."""

from __future__ import annotations

import http.client
import json
import logging
import time
from collections.abc import Callable, Iterator, Sequence

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest
from meshkit.lab import api
from meshkit.lab.topology import Cluster

WATCH_S = 300
RETRY_S = 1.0
log = logging.getLogger("watch")


def follow(cluster: Cluster, path: str, work: Callable[[Sequence[Manifest]], None]) -> None:
    """Call ``work`` with all objects of a resource type, at the start and after each change. Retry after errors."""
    while True:
        try:
            listed = api.request(cluster, "GET", path)
            items = {item["metadata"]["uid"]: item for item in listed["items"]}
            work(list(items.values()))
            for kind, item in _watch(cluster, path, listed["metadata"]["resourceVersion"]):
                if kind == "DELETED":
                    items.pop(item["metadata"]["uid"], None)
                else:
                    items[item["metadata"]["uid"]] = item
                work(list(items.values()))
        except (OSError, http.client.HTTPException, MeshkitError, ValueError) as error:
            log.info("%s: %s", path, error)
            time.sleep(RETRY_S)


def _watch(cluster: Cluster, path: str, version: str) -> Iterator[tuple[str, Manifest]]:
    """Yield the type and the object of each change since a resource version, until the API server ends the watch."""
    connection = api.connect(cluster, timeout_s=WATCH_S + 30)
    try:
        connection.request("GET", f"{path}?watch=1&resourceVersion={version}&timeoutSeconds={WATCH_S}")
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise MeshkitError(f"the watch failed with status {response.status}")
        while line := response.readline():
            event = json.loads(line)
            if event["type"] == "ERROR":
                return
            yield event["type"], event["object"]
    finally:
        connection.close()
