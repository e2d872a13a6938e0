"""Carry connections between proxies exactly, without a handshake for each, and across the loss of a gateway.

A *stream* is one connection of an application, or of Envoy for an HTTP port. A *lane* is a mutual TLS connection
between two relays, which carries one stream at a time and is then reused. A stream's end and its reset are frames, so
the end of a lane only ever means a failure, after which the stream moves to another lane.

``frames`` and ``flows`` are the protocol, without sockets or clocks. ``relay_core`` shows how the other parts fit.
"""
