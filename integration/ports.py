"""Choose ports for programs that can't be given a listening socket."""

import random
import socket

_reserved = []


def reserve_port():
    """Return a free port that no outgoing connection and no other test process takes."""
    while True:
        port = random.SystemRandom().randrange(22000, 32000)
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0meshkit-test-port-{port}")
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            claim.close()
        else:
            _reserved.append(claim.detach())
            return port
