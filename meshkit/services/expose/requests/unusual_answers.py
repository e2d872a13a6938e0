"""Mark the recorded requests that a pod has rejected or redirected, although its siblings accept such requests.

A proxy records each request on its own, so it takes a status below 500 for the caller's business. The joined record
has the answers of all proxies, and shows which ones are a pod's fault. A rejection then counts as a failure. A redirect
doesn't, because callers can follow it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from meshkit.services.expose.pod.differing_pods import Answer, Level, Status, find_unusual, get_kind
from meshkit.services.expose.requests.recorded_requests import APPLICATION, FAILED, RecordedRequest


def mark(requests: Sequence[RecordedRequest], keys: Collection[str]) -> tuple[RecordedRequest, ...]:
    """Return the requests with their marks. ``keys`` are the ports whose proxies choose pods at random."""
    siblings = defaultdict[tuple[str, str], dict[int, Answer]](dict)
    for index, each in enumerate(requests):
        if each.key in keys and each.pod and each.status:
            siblings[each.key, each.destination][index] = get_answer(each)
    marked = list(requests)
    for answers in siblings.values():
        unusual = find_unusual(list(answers.values()))
        for index in (index for index, answer in answers.items() if answer in unusual):
            marked[index] = _mark_request(requests[index])
    return tuple(marked)


def get_answer(request: RecordedRequest) -> Answer:
    """Return what the comparison needs of a request."""
    return Answer(request.at, get_kind(request.method, request.path), request.pod, get_status(request), request.weight)


def get_status(request: RecordedRequest) -> Status:
    """Return the statuses of a request's answer."""
    return Status(request.status, request.grpc_status)


def _mark_request(request: RecordedRequest) -> RecordedRequest:
    status = get_status(request)
    return replace(
        request,
        outcome=FAILED if status.level == Level.REJECTED else request.outcome,
        stage=APPLICATION,
        reason=f"the pod returned {status}, although other pods accept such requests",
        is_unusual=True,
    )
