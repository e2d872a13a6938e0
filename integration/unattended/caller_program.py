"""The soak's client, which runs in a pod. It verifies each response, and prints one line for each request.

Each request has a new connection, and is never repeated.
"""

import http.client
import json
import sys
import threading
import time
import uuid
from contextlib import closing

PAUSE_S = 0.5
TIMEOUT_S = 10
WRONG = "wrong response"


def send_request(address, datacenters):
    """Return why a request failed, or an empty string. The response must name a datacenter, and repeat the path."""
    path = f"/{uuid.uuid4().hex}"
    try:
        with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read()
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__
    if response.status != 200:
        return f"HTTP {response.status}"
    return "" if body in [f"{name} {path}".encode() for name in datacenters] else WRONG


def repeat_requests(route, address, datacenters):
    while True:
        began = time.time()
        error = send_request(address, datacenters)
        sys.stdout.write(json.dumps([route, began, time.time(), error]) + "\n")
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    for arguments in json.loads(sys.argv[1]):
        threading.Thread(target=repeat_requests, args=arguments).start()
