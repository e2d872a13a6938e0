"""Read the denials from the proxies in the same namespace, for a program that has no access to Consul."""

from __future__ import annotations

from http import HTTPStatus

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.services.expose.pod.denials import PAGE, Denial
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, PROXY

URL = f"http://{PROXY}:{AGENT_PORT}{PAGE}"
MAX_BYTES = 2 << 20


def read_denials() -> tuple[Denial, ...]:
    """Return the denials, or raise ProgramError."""
    response = pod_http.request(URL, limit=MAX_BYTES)
    if response.status != HTTPStatus.OK:
        raise ProgramError(f"the request to the shared proxies got HTTP status {response.status}")
    return tuple(Denial(*each) for each in response.parse_object("the shared proxies")["denials"])
