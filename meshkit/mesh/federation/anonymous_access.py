"""Send each Consul server the requests that it must refuse without a token.

These tests find holes by their behavior, whatever the version or the settings are. They ask every server, because each
one has its own cache of certificates and its own configuration. ``mesh.checks.anonymous_access`` evaluates the answers.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain

from meshkit.base import denials
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_name, is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import AnonymousRequest
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.checks.access_checks import Answer
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation.context import Context

REQUESTS: tuple[AnonymousRequest, ...] = ("tokens", "snapshot", "catalog write", "certificate")
PRIMARY_REQUESTS: tuple[AnonymousRequest, ...] = ("intention write", "bootstrap")
"""Secondaries would pass the write on to the primary, and they have no ACL bootstrap."""


def read_answers(context: Context) -> tuple[Answer, ...]:
    """Return the answers of all ready servers, or nothing for a user without Consul's management token."""
    answers = tuple(chain.from_iterable(call_each(partial(_ask_datacenter, context), context.clusters)))
    denial = next((each.error for each in answers if denials.is_denial(each.error)), None)
    if denial and not any(each.is_accepted for each in answers):
        context.observe(Note(f"not testing that Consul requires a token: {denial.text}"))
        return ()
    return answers


def _ask_datacenter(context: Context, dc: Datacenter) -> list[Answer]:
    try:
        pods = context.kube[dc.name].list("Pod", dc.namespace, selector=SERVER_SELECTOR)
    except MeshkitError as error:
        return [Answer(dc.name, "", request, error=error) for request in _list_requests(dc)]
    # A server that isn't ready can't answer. Other checks report it.
    servers = [get_name(pod) for pod in pods if is_ready(pod)]
    if not servers:
        unready = UnreachableError("no Consul server is ready", scope=dc.name)
        return [Answer(dc.name, "", request, error=unready) for request in _list_requests(dc)]
    return list(chain.from_iterable(call_each(lambda server: list(_ask_server(context, dc, server)), servers)))


def _ask_server(context: Context, dc: Datacenter, server: str) -> Iterator[Answer]:
    """Send the requests over one connection. Stop if the server is unavailable, because each one would time out."""
    error: MeshkitError | None = None
    for request in _list_requests(dc):
        is_accepted = False
        if not isinstance(error, UnreachableError):
            try:
                is_accepted = context.server(dc.name, server).accepts_without_token(request)
                error = None
            except MeshkitError as failure:
                error = failure
        yield Answer(dc.name, server, request, is_accepted, error)


def _list_requests(dc: Datacenter) -> tuple[AnonymousRequest, ...]:
    return (*REQUESTS, *PRIMARY_REQUESTS) if dc.primary else REQUESTS
