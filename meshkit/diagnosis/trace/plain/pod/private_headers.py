"""Tell which request headers may go to an unverified server. Any other header can carry a credential."""

from __future__ import annotations

import re

from meshkit.base.protocols.header_fields import Fields

PUBLIC = re.compile(
    r"host|user-agent|accept(-charset|-encoding|-language)?|content-type|cache-control|origin|range|te"
    r"|connection|upgrade|sec-websocket-(key|version|extensions)"
)
"""Standard headers without secrets. Sec-WebSocket-Protocol is missing, because browsers send tokens in it."""


def keep_public(headers: Fields) -> tuple[tuple[str, str], ...]:
    """Return the public headers, and the empty ones, which only remove a default."""
    return tuple((name, value) for name, value in headers if not value or PUBLIC.fullmatch(name.lower()))
