"""Give each imported port a port in the cluster's proxies.

The NetworkPolicy opens such a port to one team. So a port is reused only after all others, and long after its last use.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import chain

from meshkit.exports.controller.documents import Listeners
from meshkit.expose.pod.names import FIRST_IMPORT_PORT

END_PORT = 32768
"""The first of Linux's ephemeral ports."""

REST_S = 600
"""The time in which network plugins, kube-proxy and the proxies have certainly dropped a closed port."""


def assign(before: Listeners, keys: Sequence[str], mentioned: Collection[int], now: float) -> Listeners:
    """Return the ports for these keys, as far as ports are free. ``mentioned`` are the ports in existing objects."""
    by_key = {key: before.by_key[key] for key in keys if key in before.by_key}
    used = set(by_key.values())
    closed = {port: at for port, at in before.closed.items() if now - at < REST_S}
    # Rounding up avoids a write in each pass while an old object can't be deleted.
    next_minute = (int(now) // 60 + 1) * 60
    closed |= {
        str(port): next_minute for port in {*mentioned, *before.by_key.values()} - used if port >= FIRST_IMPORT_PORT
    }
    last = before.last or max(used, default=FIRST_IMPORT_PORT - 1)
    ring = chain(range(last + 1, END_PORT), range(FIRST_IMPORT_PORT, last + 1))
    free = (port for port in ring if port not in used and str(port) not in closed)
    new = dict(zip((key for key in keys if key not in by_key), free, strict=False))
    return Listeners(by_key | new, closed, last=next(reversed(new.values()), last))
