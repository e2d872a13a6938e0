"""Create the filter that passes TCP connections on."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from meshkit.services.expose.pod import envoy_record
from meshkit.services.expose.pod.envoy_parts import create_extension
from meshkit.services.expose.pod.view import Json


def create_tcp_proxy(
    log_format: str = "",
    access_logs: Sequence[Json] = (),
    max_connect_attempts: int = 1,
    **settings: Any,
) -> Json:
    """Return a filter without an idle timeout. ``log_format`` is for the log from which the agent counts."""
    return create_extension(
        "tcp",
        "filters.network.tcp_proxy.v3.TcpProxy",
        stat_prefix="tcp",
        idle_timeout="0s",
        max_connect_attempts=max_connect_attempts,
        access_log=[envoy_record.create_text_log(log_format), *access_logs] if log_format else list(access_logs),
        **settings,
    )
