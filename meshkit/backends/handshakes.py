"""Tell a connection that ends during its TLS handshake from one that ends after a request.

urllib3 raises the same exceptions for both, but only in the first case no request can have arrived.
"""

from __future__ import annotations

import urllib3
from urllib3.connection import HTTPSConnection

from meshkit.backends import connection_failure


class HandshakeLostError(urllib3.exceptions.HTTPError):
    """The other side closed or reset a connection before the end of the TLS handshake."""


class TlsConnection(HTTPSConnection):
    """A connection that raises HandshakeLostError."""

    def connect(self) -> None:
        """Connect to the server, also through a proxy."""
        try:
            super().connect()
        except OSError as error:
            if connection_failure.is_lost(error):
                raise HandshakeLostError from error
            raise


class TlsPool(urllib3.HTTPSConnectionPool):
    """A pool of such connections."""

    ConnectionCls = TlsConnection


def mark_handshakes(pools: urllib3.PoolManager) -> urllib3.PoolManager:
    """Let the HTTPS connections of a pool manager raise HandshakeLostError. Return the manager."""
    pools.pool_classes_by_scheme = {**pools.pool_classes_by_scheme, "https": TlsPool}
    return pools
