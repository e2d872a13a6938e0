"""Complete writes whose response was lost, without applying them twice.

A second create, or a second patch of one version, would report a conflict with the first. A second delete could
remove an object that a controller has re-created. So these functions first read the object.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from time import monotonic
from typing import Any

from meshkit.base.errors import ConflictError, ForbiddenError, LostConnectionError, NotFoundError
from meshkit.base.process.repeats import repeat
from meshkit.clusters.backends.api_client import Request
from meshkit.clusters.backends.base.kube import Manifest
from meshkit.clusters.backends.kube_requests import Requests

RESOLUTION = timedelta(seconds=1)
"""The resolution of ``creationTimestamp``."""

SET_BY_SERVER = frozenset({"resourceVersion", "creationTimestamp"})


def write(requests: Requests, request: Request, object_path: str) -> Manifest:
    """Send a create or a patch that the server refuses a second time, and return the object."""
    try:
        return requests.parse(requests.send(request))
    except LostConnectionError as error:
        if error.is_final:
            raise
    return repeat(lambda: _complete_write(requests, request, object_path))


def _complete_write(requests: Requests, request: Request, object_path: str) -> Manifest:
    if found := _find_result(requests, request, object_path):
        return found
    try:
        return requests.parse(requests.send(request))
    except ConflictError:
        if found := _find_result(requests, request, object_path):  # the first request has arrived late
            return found
        raise


def _find_result(requests: Requests, request: Request, object_path: str) -> Manifest | None:
    """Return the object if it has the content of the request."""
    with suppress(NotFoundError, ForbiddenError):
        found = requests.json("GET", object_path)
        if has_content(found, request.body):
            return found
    return None


def has_content(found: Any, wanted: Any) -> bool:
    """Return whether a stored value has all written fields. The server adds defaults and omits empty fields."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        return all(has_content(found.get(key), value) for key, value in wanted.items() if key not in SET_BY_SERVER)
    if isinstance(wanted, list) and isinstance(found, list):
        return len(found) == len(wanted) and all(map(has_content, found, wanted))
    if isinstance(wanted, dict) and found is None:
        return has_content({}, wanted)
    return bool(found == wanted) or (found is None and not wanted)


def delete(requests: Requests, request: Request) -> bool:
    """Send a delete, and return whether the object existed. After a lost response, assume that it did."""
    began_s = monotonic()
    try:
        requests.parse(requests.send(request))
    except NotFoundError:
        return False
    except LostConnectionError as error:
        if error.is_final or not _complete_delete(requests, request, began_s):
            raise
    return True


def _complete_delete(requests: Requests, request: Request, began_s: float) -> bool:
    """Delete the object if it is older than the first request. Return False if it may be a re-created one."""
    try:
        response = requests.send(Request("GET", request.path))
    except NotFoundError:
        return True
    except ForbiddenError:
        return False
    metadata = requests.parse(response)["metadata"]
    if metadata.get("deletionTimestamp"):
        return True
    began = requests.get_date(response) - timedelta(seconds=monotonic() - began_s)
    is_older = datetime.fromisoformat(metadata["creationTimestamp"]) + RESOLUTION <= began
    preconditions = request.body.get("preconditions", {})
    if not is_older and not preconditions:
        return False
    body = request.body | {"preconditions": {"uid": metadata["uid"], **preconditions}}
    with suppress(NotFoundError):
        requests.send(replace(request, body=body, is_idempotent=True))
    return True
