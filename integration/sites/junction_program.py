"""Run a junction on loopback without Kubernetes. Each line of stdin is a request, and gets a line on stdout."""

import json
import os
import sys
import threading
from functools import partial

from meshkit.services.expose.pod.denials import Denial
from meshkit.services.sites.pod import junction_main
from meshkit.services.sites.pod.junction_relay import Junction


class LocalJunction(Junction):
    """A junction whose imported Services are ports on loopback."""

    def _get_host(self, _port):
        return "127.0.0.1"


def serve(junction):
    for line in sys.stdin:
        request = json.loads(line)
        if "config" in request:
            junction.inbox.post(partial(junction.configure, request["config"]))
            junction.inbox.post(partial(junction.set_proxies, ["127.0.0.1"]))
        if "denials" in request:
            junction.inbox.post(partial(junction.set_denials, [Denial(*each) for each in request["denials"]]))
        sys.stdout.buffer.writelines(junction_main.get_status(junction, request.get("query", {})).parts)
        sys.stdout.buffer.flush()
    os._exit(0)


if __name__ == "__main__":
    made = LocalJunction(1 << 30, "127.0.0.1", int(sys.argv[1]))
    threading.Thread(target=serve, args=(made,), daemon=True).start()
    made.run()
