"""Create the settings with which Envoy adds OpenTelemetry spans to the traces of callers. It starts no trace itself."""

from __future__ import annotations

from meshkit.services.expose.pod.envoy_parts import TYPES, create_cluster, create_extension, create_header, typed
from meshkit.services.expose.pod.proxy_names import PROXY
from meshkit.services.expose.pod.proxy_view import Json, View

COLLECTOR = "otlp_collector"
PARENT = "traceparent"
KEPT_PARENT = "x-meshkit-traceparent"

HIDE_MISSING_PARENT = create_extension(
    "parent",
    "http.early_header_mutation.header_mutation.v3.HeaderMutation",
    mutations=[
        {"remove": KEPT_PARENT},
        {"append": create_header(KEPT_PARENT, f"%REQ({PARENT})%")},
        {"append": create_header(PARENT, "none") | {"append_action": "ADD_IF_ABSENT"}},
    ],
)
RESTORE_PARENT = create_extension(
    "parent",
    "filters.http.header_mutation.v3.HeaderMutation",
    mutations={
        "request_mutations": [
            {"remove": PARENT},
            {"append": create_header(PARENT, f"%REQ({KEPT_PARENT})%")},
            {"remove": KEPT_PARENT},
        ]
    },
)
"""Envoy would give a request without a parent a new one, whose sampling decision would override the application's.

It leaves a request with an invalid parent alone. So such a request has an invalid one while Envoy starts spans.
"""

REQUEST_ID = typed(
    "request_id.uuid.v3.UuidRequestIdConfig", pack_trace_reason=False, use_request_id_for_trace_sampling=False
)
"""By default, Envoy writes its sampling decision into the caller's x-request-id."""

HIDDEN_TAGS = ("http.url", "user_agent", "guid:x-request-id", "grpc.path")
"""Envoy's attributes with queries, paths or headers. It can replace their values, but can't omit them."""

METADATA = "meshkit.span"
WITHOUT_QUERY = {"pattern": {"regex": r"[?#]\C*"}, "substitution": ""}
PATH_READER = create_extension(
    "path",
    "filters.http.header_to_metadata.v3.Config",
    request_rules=[
        {
            "header": ":path",
            "on_header_present": {"metadata_namespace": METADATA, "key": "path", "regex_value_rewrite": WITHOUT_QUERY},
        }
    ],
)
PATH_TAG = {
    "tag": "url.path",
    "metadata": {"kind": {"request": {}}, "metadata_key": {"key": METADATA, "path": [{"key": "path"}]}},
}

MAX_EXPORTS = 256
HTTP_OPTIONS = "upstreams.http.v3.HttpProtocolOptions"
CLUSTER_SETTINGS: Json = {
    "type": "STRICT_DNS",
    "dns_lookup_family": "V4_PREFERRED",
    "wait_for_warm_on_init": False,
    "circuit_breakers": {"thresholds": [{"max_requests": MAX_EXPORTS, "max_pending_requests": MAX_EXPORTS}]},
    "typed_extension_protocol_options": {
        f"envoy.extensions.{HTTP_OPTIONS}": typed(
            HTTP_OPTIONS,
            explicit_http_config={"http2_protocol_options": {}},
            common_http_protocol_options={"max_stream_duration": "10s", "max_connection_duration": "60s"},
        )
    },
}
"""Nothing waits for the collector's name, and Envoy drops the spans that a slow collector leaves waiting."""


def create_clusters(view: View) -> list[Json]:
    """Return the collector's cluster, if the proxy has one."""
    if COLLECTOR not in view.config:
        return []
    host, _, port = view.config[COLLECTOR].rpartition(":")
    return [create_cluster(_get_cluster_name(view), [(host, int(port))]) | CLUSTER_SETTINGS]


def add_tracer(view: View, manager: Json) -> Json:
    """Return the settings of an HTTP connection manager with a tracer, or unchanged if the proxy has no collector."""
    if COLLECTOR not in view.config:
        return manager
    filters = [RESTORE_PARENT]
    tags: list[Json] = [{"tag": name, "literal": {"value": "-"}} for name in HIDDEN_TAGS]
    if view.records_paths:
        filters.append(PATH_READER)
        tags.append(PATH_TAG)
    return manager | {
        "tracing": {"provider": _create_provider(view), "custom_tags": tags, "spawn_upstream_span": True},
        "request_id_extension": {"typed_config": REQUEST_ID},
        "early_header_mutation_extensions": [*manager["early_header_mutation_extensions"], HIDE_MISSING_PARENT],
        "http_filters": [*filters, *manager["http_filters"]],
    }


def _create_provider(view: View) -> Json:
    settings = {
        "@type": f"{TYPES}config.trace.v3.OpenTelemetryConfig",
        "service_name": f"{PROXY}.{view.config['namespace']}.{view.config['datacenter']}",
        "grpc_service": {"envoy_grpc": {"cluster_name": _get_cluster_name(view)}},
    }
    return {"name": "envoy.tracers.opentelemetry", "typed_config": settings}


def _get_cluster_name(view: View) -> str:
    """Return a name that changes when paths are turned off, because open connections keep their tracer."""
    return "spans" if view.records_paths else "spans-without-paths"
