"""Run the agent until SIGTERM. With the argument ``init``, only write Envoy's first files."""

from __future__ import annotations

import signal
import sys
import threading

from meshkit.services.expose.pod.envoy_control import Files


def main() -> None:
    """Run the init container's or the control container's part."""
    if sys.argv[1:] == ["init"]:
        Files().create()
    else:
        run()


def run() -> None:
    """Run the agent, and let open requests end after SIGTERM."""
    # Each container compiles what it imports, and the pod's start waits for the init container.
    from meshkit.services.expose.pod.proxy_agent import Agent, PageServer  # noqa: PLC0415

    signal.signal(signal.SIGTERM, lambda *_: None)  # a container's first process gets no signal without a handler
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    server = PageServer(Agent())
    server.agent.start()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    signal.sigwait([signal.SIGTERM])
    server.agent.drain()
    server.drained.set()
    server.shutdown()
