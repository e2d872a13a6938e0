"""Define the names, ports and states that meshkit shares with the proxies' pods.

Commands, the agent, the controller and the observer all import this module, so it imports nothing itself. During a
rolling update, pods of two releases read each other's headers and states, so these values must not change.
"""

from __future__ import annotations

PROXY = "meshkit-proxy"
"""The name of the Deployment, and of its Service, Secret, ConfigMap and other objects."""

SERVICE_LABEL = "kubernetes.io/service-name"
PROXY_LABEL = "meshkit.dev/proxy"
"""The label of the proxies' pods and of all their objects. Its value is ``true``."""

PROGRAM_MAP = f"{PROXY}-program"
CACHE = f"{PROXY}-cache"
"""The Secret in which the proxies keep their last certificate, roots and intentions."""

REVOKED_ROOTS_KEY = "revoked-roots"
"""The key of the proxies' Secret with the IDs of the root CAs that Consul still lists, but that proxies refuse."""

RULES = "meshkit-traffic"
"""The ConfigMap with drained datacenters and weights."""

GUESTS_KEY = "guests.json"
"""The key of that ConfigMap with the addresses of the pods in other admitted namespaces."""

WHOLE = 100_000
"""The share that stands for all requests."""

MEMORY_VARIABLE = "ENVOY_MEMORY_BYTES"
"""The variable that has the memory limit of Envoy, and that of the relay."""

SHARED_VARIABLE = "SHARED_PROXIES"
"""The variable that tells an agent to watch the pods of all namespaces."""

UID_VARIABLE = "POD_UID"
"""The variable with the pod's UID. Other pods need it to read the status, and so never get that of another pod."""

ALL = "*"
"""In the traffic rules: all services of a datacenter. Among the admitted namespaces: all pods."""

CONTROLLER_EXPOSURES = "meshkit-system/"
"""The start of the names of the exposures through which controllers read each other's exports."""

EXPORT_SEPARATOR = "_"
"""An exported Service has the name ``SERVICE_NAMESPACE``. No other exposure's name has this character."""

CONFIG_KEY = "config.json"
ADMIN_PORT = 19000
AGENT_PORT = 9100
ANY_HOST = "0.0.0.0"  # noqa: S104 - a NetworkPolicy limits who can connect
MESH_PORT = 20000
IMPORT_PORTS = range(21000, 32768)
"""The ports at which proxies accept the calls to imports. They end below Linux's ephemeral ports."""

TUNNEL_PORT = 19001
"""The port on loopback at which Envoy routes the agent's polls and test tunnels."""

OVERFLOW_PORT = 19002
"""The port on loopback at which Envoy sends each attempt of a request to another datacenter."""

LOCAL_PORT = 19003
"""The port on loopback at which Envoy answers its own agent's polls and test tunnels."""

ALIVE_PORT = 19004
"""The port at which Envoy answers each request with status 200, unless it refuses all calls."""

NEW_PORT_NAME = "mesh-tcp"
"""A second name of the mesh port. If their EndpointSlices lack it, proxies of 0.4.0 withhold ``DIRECT_HEADER``."""

DEFAULT_LIMITS = {"connections": 3000, "memory_bytes": 1 << 30, "window_bytes": 512 << 10}
"""A calling pod's open connections or requests to one port, a container's memory, and an HTTP/2 stream's window."""

SERVICE_HEADER = "x-meshkit-service"
"""The header that selects a route. Applications can't set it, and don't receive it."""

ERROR_HEADER = "x-meshkit-error"
"""The header of responses that a proxy creates: ``source`` or ``destination``, a space, and Envoy's reason."""

RELAY_FAILURE = "relay_"
"""The start of that reason if the calling relay could not pass a request on. The relay's own reason follows."""

MEMORY = "memory"
"""Among the limits that a proxy has reached: the one for its whole pod."""

CLOSED = "source connection_closed"
"""The error of a test connection that ended although the application accepts connections."""

REFUSAL = "application refused: "
"""The start of the error of a test connection whose server has refused the client. The server's own error follows."""

MEMBER_LABEL = "meshkit.dev/member"
"""The label of the Service that stands for one member of a headless Service. Its EndpointSlices get it too."""

IMPORT_LABEL = "meshkit.dev/import"
"""The label of the objects that a controller derives from ServiceExports. Its value is ``true``."""

STATUS = "status"
"""The route at which a proxy reports the states of its exports to other proxies."""

PATIENT = "patient"
"""The prefix of the routes and clusters through which an agent finds out whether a silent peer is only slow."""

DIRECT_HEADER = "x-meshkit-direct"
"""A header of each answer to a poll. Without it, a calling proxy of 0.4.0 sends TCP through tunnels that lose data."""

LOSS_HEADER = "x-meshkit-loss"
"""The header with which a proxy reports that a gateway or another proxy is silent. Its value identifies these pods."""

READY = "ready"
NO_PODS = "no ready pods"
DRAINED = "drained"
UNREACHABLE = "unreachable"
DENIED = "denied"
UNKNOWN = "not exposed"

NO_KEYS = "no keys for JWTs"
NO_HOST = "host unreachable"

FAILURE = "{}.failure"
"""Among the states that a proxy reports to others: the key for why it can't connect to a port's application."""

UNTESTED = "{}.untested"
"""Among these states: the key that exists until the proxy has tested a port that other datacenters serve too."""

REFUSED_CALLER = "{}.denied"
"""Among these states: the key that exists while an intention names an identity, and denies it."""

ON_PURPOSE = "on purpose"
"""The detail of the state ``DENIED`` if a user has denied the caller. That is no fault."""

BLOCKED = f"{DENIED} {ON_PURPOSE}"
"""That state and detail as one state, for the metrics and the traffic."""

RETIRED = "no weight"
"""The state for the metrics and the traffic if a datacenter has no pods or is switched off, and also has no weight."""

REFUSED = "Connection refused"

UNRESOLVED = "can't resolve the name"
"""The start of the failure of a name that DNS doesn't answer."""

NOT_ADMITTED = "a proxy doesn't accept connections from its namespace: "
"""The start of the failure of a name whose proxies can't reach each other. The connection's error follows."""

NO_APPLICATION = "application unreachable"
"""The state of a destination whose pods are ready, but fail the test connections."""

COUNTERS = {
    "requests": "Requests that got a response or failed. For TCP, connections.",
    "errors": "Requests that failed in the network or in the server.",
    "abandoned": "Requests that their callers ended before any response.",
    "resets": "TCP connections that were open, and ended with a reset.",
    "sent_bytes": "Bytes sent to the serving cluster, before encryption.",
    "received_bytes": "Bytes received from the serving cluster, after decryption.",
}
"""The counters of each flow, with their help texts."""


POD_LABELS = {PROXY_LABEL: "true"}
SELECTOR = "meshkit.dev/proxy=true"
CONTROL_CONTAINER = "control"
RELAY_CONTAINER = "relay"
VERSION = "meshkit.dev/version"
"""The Deployment's annotation with meshkit's version. The pods lack it, because each new version would restart them."""

GREETING_FILES = tuple(
    f"meshkit/base/protocols/{name}.py"
    for name in ("conversations", "exchange_steps", "protocol_catalog", "mysql", "redis", "smtp", "ssh")
)
"""The files with which a test connection answers a server's greeting."""
