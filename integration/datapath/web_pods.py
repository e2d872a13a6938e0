"""Run HTTP servers that stand for the pods of a Service, and call them."""

import threading
from collections import Counter
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from datapath.sockets import WAIT_S

HANG = 0


class Handler(BaseHTTPRequestHandler):
    """Answers with the pod's status and name. A request for /poll waits until its client leaves."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self):
        pod = self.server
        pod.paths[self.path] += 1
        pod.headers.update(map(str.lower, self.headers))
        status = pod.statuses.get(self.path.split("/")[1], pod.status)
        if status == HANG or self.path == "/poll":
            with suppress(OSError):
                self.rfile.read(1)
            return
        self.send_response(status)
        self.send_header("Content-Length", str(len(pod.name)))
        self.end_headers()
        self.wfile.write(pod.name.encode())

    def log_message(self, *_):
        pass


class WebPod(ThreadingHTTPServer):
    """A server with the paths and the names of the headers that it has received.

    ``statuses`` replaces its status for the paths with a first segment.
    """

    request_queue_size = 128

    def __init__(self, port, address="127.0.0.1"):
        super().__init__((address, port), Handler)
        self.port = self.server_port
        self.name = f"pod-{self.port}"
        self.status = 200
        self.statuses = {}
        self.paths = Counter()
        self.headers = set()


@contextmanager
def run_pods(count, port=0, address="127.0.0.1"):
    """Yield running pods. In ``address``, ``{}`` stands for a pod's number."""
    with ExitStack() as stack:
        pods = [stack.enter_context(WebPod(port, address.format(number + 1))) for number in range(count)]
        for pod in pods:
            threading.Thread(target=pod.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(pod.shutdown)
        yield pods


def get(port, path="/", timeout_s=WAIT_S, client="127.0.0.1"):
    """Return the status and the body, or HANG after the timeout. Each call opens a connection."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=timeout_s, source_address=(client, 0))) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except TimeoutError:
            return HANG, ""
