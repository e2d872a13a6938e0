"""Create the requests that proxies have recorded."""

from meshkit.services.expose.requests.recorded_requests import RecordedRequest

ODD_PATH = '/[bold]x[/]<img src="x">\x1b[2J\n\u202e'
USUAL = {
    "age_s": 10,
    "key": "backend.8080",
    "source": "aks",
    "destination": "eks",
    "outcome": "failed",
    "caller": "frontend-6d5f7c9b8d-x2k4q",
    "caller_node": "m1",
    "calling_proxy": "meshkit-proxy-7c9b8d6d5f-abcde",
    "serving_proxy": "meshkit-proxy-5f7c9b8d6d-fghij",
    "pod": "web-7",
    "node": "n2",
    "method": "GET",
    "path": "/api/orders",
    "status": 500,
    "reason": "the application returned an error",
    "duration_s": 0.072,
    "trace_id": "4bf92f3577b34da6a3ce929d0e0e4736",
    "stage": "application",
}


def create_request(second=0, **fields):
    """Return a failed request that began so many seconds after 08:00."""
    return RecordedRequest(at=1_800_000_000 + second, **USUAL | fields)


def create_failing_pod(**fields):
    """Return 41 failures of one pod, and a sample of another pod's 80 good requests."""
    good = 20 * [create_request(outcome="ok", status=200, pod="web-1", node="n1", weight=4, **fields)]
    return (*good, *(create_request(second, **fields) for second in range(41)))
