"""Define a recorded request, as both of its proxies have seen it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from meshkit.base.errors import MeshkitError
from meshkit.services.expose.pod import record_format

Outcome: TypeAlias = record_format.Outcome
OK: Final = "ok"
FAILED: Final = "failed"
ABANDONED: Final = "abandoned"
SLOW: Final = "slow"

Stage: TypeAlias = record_format.Stage
CALLER: Final = "caller"
CALLING_PROXY: Final = "calling proxy"
BETWEEN: Final = "between"
SERVING_PROXY: Final = "serving proxy"
APPLICATION: Final = "application"


@dataclass(frozen=True, kw_only=True)
class RecordedRequest:
    """A request or a TCP connection. A pod appears with its name, or else its address. Unknown texts are empty."""

    at: float
    """The start, in Unix seconds."""
    age_s: float = 0.0
    """The time since the end, by the proxy's own clock."""
    key: str
    """The port, as ``NAME.PORT``."""
    source: str = ""
    destination: str = ""
    """The calling and the serving datacenter."""
    outcome: Outcome
    weight: float = 1.0
    """The number of requests that this one stands for, because busy proxies keep samples."""
    caller: str = ""
    caller_address: str = ""
    caller_node: str = ""
    calling_proxy: str = ""
    source_gateway: str = ""
    destination_gateway: str = ""
    serving_proxy: str = ""
    pod: str = ""
    node: str = ""
    method: str = ""
    path: str = ""
    status: int = 0
    """The HTTP status, or 0 without a response."""
    grpc_status: int = 0
    reason: str = ""
    duration_s: float = 0.0
    application_s: float | None = None
    """How long the serving proxy waited for the application."""
    trace_id: str = ""
    stage: Stage = ""
    """Where the request failed or spent its time, as far as the proxies can tell."""
    is_unusual: bool = False
    """Whether the pod rejected or redirected the request, although its siblings accept such requests."""


@dataclass(frozen=True)
class Record:
    """The recorded requests, oldest first, which include samples of good ones.

    ``unavailable`` has errors by ``DATACENTER/NAMESPACE/POD``, or by ``DATACENTER/NAMESPACE`` for all of its proxies.
    """

    requests: tuple[RecordedRequest, ...] = ()
    unavailable: Mapping[str, MeshkitError] = field(default_factory=dict)
    unused_connections: tuple[RecordedRequest, ...] = ()
    """The connections that callers have ended without a request. Port checks and idle pools do that too."""
