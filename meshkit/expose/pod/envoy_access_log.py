"""Create the settings with which Envoy writes a JSON line to stdout for each request or TCP connection.

While the log is off, all functions return nothing, so Envoy's configuration is the same as without this module.
"""

from __future__ import annotations

from meshkit.expose.pod.envoy_parts import create_extension
from meshkit.expose.pod.names import ERROR_HEADER
from meshkit.expose.pod.view import Export, Import, Json, View

CALLING = "calling"
SERVING = "serving"
METADATA = "meshkit"

COMMON_FIELDS = {
    "time": "%START_TIME%",
    "flags": "%RESPONSE_FLAGS%",
    "duration_ms": "%DURATION%",
    "request_bytes": "%BYTES_RECEIVED%",
    "response_bytes": "%BYTES_SENT%",
}
HTTP_FIELDS = {
    "method": "%REQ(:METHOD):32%",
    "path": "%PATH(NQ:PATH):256%",  # NQ removes the query
    "status": "%RESPONSE_CODE%",
    "reason": "%RESPONSE_CODE_DETAILS%",
}
GRPC_FIELDS = {"grpc_status": "%GRPC_STATUS_NUMBER%"}
SERVING_DATACENTER = r"%CEL(re.extract(xds.cluster_name, r'(?:^|[.])to[.][^.]+[.]\d+[.]([^.]+)$', r'\1'))%"
CALLING_DATACENTER = r"%CEL(re.extract(connection.uri_san_peer_certificate, '/dc/([^/]+)/', r'\1'))%"

HAS_TCP_FAILED = "response.flags != 0"
HAS_HTTP_FAILED = (
    f"response.flags != 0 || response.code >= 500 || '{ERROR_HEADER}' in response.headers"
    " || response.headers['grpc-status'] != '0' || response.trailers['grpc-status'] != '0'"
)
"""A missing header makes its comparison an error, which Envoy treats as false unless another part is true."""


def create_for_tcp(view: View, port: Import | Export, caller: str = "") -> list[Json]:
    """Return the logs of a TCP filter. ``caller`` is the calling datacenter, if this proxy serves the port."""
    fields = _describe(port) | {"side": SERVING if caller else CALLING, "datacenter": caller or SERVING_DATACENTER}
    return _create_logs(view, fields, "true", HAS_TCP_FAILED)


def create_for_entrance(view: View, port: Import) -> Json:
    """Return the settings for an imported port's requests. Those that can overflow get a line for each attempt."""
    fields = _describe(port) | {"side": CALLING, "datacenter": SERVING_DATACENTER}
    is_direct = f"!has(xds.cluster_name) || xds.cluster_name != 'overflow.{port['key']}'"
    return _create_http_settings(view, fields, is_direct)


def create_for_routes(view: View, side: str) -> Json:
    """Return the settings for a filter that all ports share. It logs the requests of routes with ``mark``."""
    fields: Json = {key: f"%METADATA(ROUTE:{METADATA}:{key})%" for key in ("exposure", "port", "protocol")}
    fields |= {"side": side, "datacenter": SERVING_DATACENTER if side == CALLING else CALLING_DATACENTER}
    return _create_http_settings(view, fields, f"'{METADATA}' in xds.route_metadata.filter_metadata")


def mark(view: View, port: Import | Export) -> Json:
    """Return the settings of a route that name its port for ``create_for_routes``."""
    return {"metadata": {"filter_metadata": {METADATA: _describe(port)}}} if is_enabled(view) else {}


def is_enabled(view: View) -> bool:
    """Return whether the proxy writes an access log."""
    return "access_log" in view.config


def _describe(port: Import | Export) -> Json:
    return {"exposure": port["name"], "port": port["port"], "protocol": port["protocol"]}


def _create_http_settings(view: View, fields: Json, condition: str) -> Json:
    logs = _create_logs(view, fields | HTTP_FIELDS | GRPC_FIELDS, condition, HAS_HTTP_FAILED)
    return {"access_log": logs} if logs else {}


def _create_logs(view: View, fields: Json, condition: str, has_failed: str) -> list[Json]:
    """Return a log with these fields, or none. ``condition`` and ``has_failed`` are expressions in CEL."""
    if not is_enabled(view):
        return []
    if view.config["access_log"] == "errors":
        condition = f"({condition}) && ({has_failed})"
    log_format = {"json_format": fields | COMMON_FIELDS}
    log = create_extension("stdout", "access_loggers.stream.v3.StdoutAccessLog", log_format=log_format)
    choice = create_extension("cel", "access_loggers.filters.cel.v3.ExpressionFilter", expression=condition)
    return [log | {"filter": {"extension_filter": choice}}]
