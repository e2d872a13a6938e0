"""Hold the first exchange of each protocol that traces and probes speak. No exchange sends a password.

An exchange is a generator that does no I/O, so that blocking sockets and the probes' event loop can both run it.
``http1`` is only a parser, because traces and probes send different requests.
These modules also run in pods. They import only the standard library, except that HTTP/2 and gRPC need h2.
"""
