"""Create the settings with which Envoy writes a JSON line to stdout for each request or TCP connection.

An open connection keeps its filters. So HTTP filters always have a log, which runtime values turn on and off.
"""

from __future__ import annotations

from meshkit.services.expose.pod import envoy_record
from meshkit.services.expose.pod.envoy_parts import TYPES, create_extension
from meshkit.services.expose.pod.names import ERROR_HEADER
from meshkit.services.expose.pod.view import Export, Import, Json, View

CALLING = "calling"
SERVING = "serving"
METADATA = "meshkit"
IS_ON = "meshkit.log.on"
LOGS_ALL = "meshkit.log.all"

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


def create_runtime(view: View) -> Json:
    """Return the runtime values for the user's choice, as percentages."""
    layer = {IS_ON: 100 if is_enabled(view) else 0, LOGS_ALL: 100 if view.config.get("access_log") == "all" else 0}
    layer |= envoy_record.create_runtime(view)
    return {"@type": f"{TYPES}service.runtime.v3.Runtime", "name": "runtime", "layer": layer}


def create_for_tcp(view: View, port: Import | Export, caller: str = "") -> list[Json]:
    """Return the logs of a TCP filter. ``caller`` is the calling datacenter, if this proxy serves the port."""
    fields = _describe(port) | {"side": SERVING if caller else CALLING, "datacenter": caller or SERVING_DATACENTER}
    return [_create_log(fields, "true", HAS_TCP_FAILED)] if is_enabled(view) else []


def create_for_entrance(port: Import) -> Json:
    """Return the settings for an imported port's requests. Those that can overflow get a line for each attempt."""
    fields = _describe(port) | {"side": CALLING, "datacenter": SERVING_DATACENTER}
    is_direct = f"!has(xds.cluster_name) || xds.cluster_name != 'overflow.{port['key']}'"
    return _create_http_settings(fields, is_direct)


def create_for_routes(side: str) -> Json:
    """Return the settings for a filter that all ports share. It logs the requests of routes with ``mark``."""
    fields: Json = {key: f"%METADATA(ROUTE:{METADATA}:{key})%" for key in ("exposure", "port", "protocol")}
    fields |= {"side": side, "datacenter": SERVING_DATACENTER if side == CALLING else CALLING_DATACENTER}
    return _create_http_settings(fields, f"'{METADATA}' in xds.route_metadata.filter_metadata")


def mark(view: View, port: Import | Export) -> Json:
    """Return the settings of a route that name its port for ``create_for_routes``."""
    return {"metadata": {"filter_metadata": {METADATA: _describe(port)}}} if is_enabled(view) else {}


def is_enabled(view: View) -> bool:
    """Return whether the proxy writes an access log."""
    return "access_log" in view.config


def _describe(port: Import | Export) -> Json:
    return {"exposure": port["name"], "port": port["port"], "protocol": port["protocol"]}


def _create_http_settings(fields: Json, condition: str) -> Json:
    return {"access_log": [_create_log(fields | HTTP_FIELDS | GRPC_FIELDS, condition, HAS_HTTP_FAILED)]}


def _create_log(fields: Json, condition: str, has_failed: str) -> Json:
    """Return a log with these fields. ``condition`` and ``has_failed`` are expressions in CEL."""
    log_format = {"json_format": fields | COMMON_FIELDS}
    log = create_extension("stdout", "access_loggers.stream.v3.StdoutAccessLog", log_format=log_format)
    is_wanted = {"or_filter": {"filters": [_create_switch(LOGS_ALL), _create_condition(has_failed)]}}
    return log | {
        "filter": {"and_filter": {"filters": [_create_switch(IS_ON), _create_condition(condition), is_wanted]}}
    }


def _create_switch(key: str) -> Json:
    return {"runtime_filter": {"runtime_key": key, "use_independent_randomness": True}}


def _create_condition(expression: str) -> Json:
    kind = "access_loggers.filters.cel.v3.ExpressionFilter"
    return {"extension_filter": create_extension("cel", kind, expression=expression)}
