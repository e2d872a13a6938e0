"""Create the filter that passes TCP connections on."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from meshkit.services.expose.pod import endings
from meshkit.services.expose.pod.envoy_parts import create_extension
from meshkit.services.expose.pod.view import Json


def create_tcp_proxy(
    log_format: str = "",
    access_logs: Sequence[Json] = (),
    max_connect_attempts: int = 1,
    **settings: Any,
) -> Json:
    """Return a filter without an idle timeout. ``log_format`` is for the log from which the agent counts."""
    log = create_extension(
        "log",
        "access_loggers.file.v3.FileAccessLog",
        path=endings.LOG,
        log_format={"text_format_source": {"inline_string": log_format}},
    )
    return create_extension(
        "tcp",
        "filters.network.tcp_proxy.v3.TcpProxy",
        stat_prefix="tcp",
        idle_timeout="0s",
        max_connect_attempts=max_connect_attempts,
        access_log=[log, *access_logs] if log_format else list(access_logs),
        **settings,
    )
