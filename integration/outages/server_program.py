"""Serve a page that fails on request, and receive notifications. This program runs in a pod."""

import json
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DELAYS_S = {"slow": 1.0, "silent": 5.0}
SIZES = {"/large": 20_000}
STATE = {"mode": "ok", "messages": []}


class Handler(BaseHTTPRequestHandler):
    """``/mode/NAME`` changes how ``/`` and POST respond, and ``/messages`` returns the bodies of all POSTs.

    ``/private`` needs the mode as a bearer token.
    """

    def do_GET(self):
        mode = STATE["mode"]
        if self.path.startswith("/mode/"):
            STATE["mode"] = self.path.removeprefix("/mode/")
        elif self.path == "/":
            time.sleep(DELAYS_S.get(mode, 0))
            while mode == "leaking":
                STATE.setdefault("leak", []).append(b"x" * 10_000_000)
        elif self.path == "/private" and self.headers["Authorization"] != f"Bearer {mode}":
            self.respond(401, "")
            return
        body = json.dumps(STATE["messages"]) if self.path == "/messages" else "x" * SIZES.get(self.path, 0)
        self.respond(503 if (self.path, mode) == ("/", "failing") else 200, body)

    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if STATE["mode"] == "silent":
            time.sleep(30)
            return
        STATE["messages"].append(message)
        self.respond(200, "ok")

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
