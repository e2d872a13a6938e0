"""Run the agent until SIGTERM. With the argument ``relay``, run the relay. With ``init``, write Envoy's first files."""

from __future__ import annotations

import signal
import sys
import threading


def main() -> None:
    """Run one container's part. Each compiles only what it imports, because the pod's start waits for that."""
    if sys.argv[1:] == ["init"]:
        from meshkit.services.expose.pod.envoy_control import Files  # noqa: PLC0415

        Files().create()
    elif sys.argv[1:] == ["relay"]:
        from meshkit.services.expose.pod.relay import relay_process  # noqa: PLC0415

        relay_process.main()
    else:
        run()


def run() -> None:
    """Run the agent, and let open requests end after SIGTERM."""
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
