"""Create the settings with which Envoy logs requests for the record. They avoid CEL, which is slow."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.services.expose.pod import endings
from meshkit.services.expose.pod.envoy_parts import create_extension, create_header
from meshkit.services.expose.pod.record_lines import GRPC_FAILURES, HTTP_FIELDS
from meshkit.services.expose.pod.record_sampling import SAMPLED_IDS, Levels, get_weight
from meshkit.services.expose.pod.view import Import, Json, View

ID_HEADER = "x-meshkit-envoy-request"
"""Carries a request's ID between the proxies. Because of its prefix, released serving proxies remove it too."""

COPY_HEADER = "x-meshkit-request"
METADATA = "record"
COPY_ID: tuple[Json, ...] = ({"remove": COPY_HEADER}, {"append": create_header(COPY_HEADER, f"%REQ({ID_HEADER})%")})
ID_RECEIVER = create_extension(
    "record",
    "filters.http.header_to_metadata.v3.Config",
    request_rules=[
        {"header": COPY_HEADER, "on_header_present": {"metadata_namespace": METADATA, "key": "id"}, "remove": True}
    ],
)
"""Mutations and a filter that keep the ID for the serving proxy's log, and away from the application."""

OWN_AGENTS = "meshkit"
"""The start of the header User-Agent in meshkit's test requests and probes."""

OVERALL_SHARE = "meshkit.record"
MILLION = 1_000_000
USUAL_IDS = "(?:" + "|".join(f"{level}[0-9]{start}" for level, start in enumerate(SAMPLED_IDS)) + ").*"
NOTABLE_IDS = "[0-9](?:" + "|".join(f"{level}{start}" for level, start in enumerate(SAMPLED_IDS)) + ").*"
"""Each dot enlarges the compiled pattern, whose size Envoy 1.36 limits."""


def is_enabled(view: View) -> bool:
    """Return whether Envoy logs HTTP requests. Only scripts/bench-expose turns that off, to measure its cost."""
    return bool(view.config.get("record", True))


def create_runtime(view: View) -> Json:
    """Return the runtime value for the overall limit."""
    return {OVERALL_SHARE: MILLION // get_weight(view.sampling.overall)}


def create_id(view: View, port: Import) -> Json:
    """Return the header that a calling proxy's routes add."""
    levels = view.sampling.ports.get(port["key"], Levels())
    return create_header(ID_HEADER, f"{levels.usual}{levels.notable}%UNIQUE_ID%")


def create_for_entrance(port: Import) -> Json:
    """Return the log of an imported port. It sees only the last attempt of a request, as the caller does."""

    def match(pattern: str) -> Json:
        # A request that the proxy rejects has no ID.
        matcher = {"safe_regex": {"regex": f"|{pattern}"}}
        return _match_header(ID_HEADER, string_match=matcher, treat_missing_header_as_empty=True)

    return _create_http_log({"key": port["key"], "id": f"%REQ({ID_HEADER})%"}, match(USUAL_IDS), match(NOTABLE_IDS))


def create_for_exit() -> Json:
    """Return the log of all served ports, whose routes have the ports' keys as their names. Polls have no ID."""

    def match(pattern: str) -> Json:
        value = {"string_match": {"safe_regex": {"regex": pattern}}}
        matcher = {"filter": METADATA, "path": [{"key": "id"}], "value": value}
        return {"metadata_filter": {"matcher": matcher, "match_if_key_not_found": False}}

    fields = {"key": "%ROUTE_NAME%", "id": f"%DYNAMIC_METADATA({METADATA}:id)%", "peer": "%DOWNSTREAM_PEER_URI_SAN%"}
    return _create_http_log(fields, match(USUAL_IDS), match(NOTABLE_IDS))


def create_text_log(text: str) -> Json:
    """Return a log that sends the agent a line for each connection."""
    return _create_log({"text_format_source": {"inline_string": text}})


def _create_log(log_format: Json) -> Json:
    return create_extension("log", "access_loggers.file.v3.FileAccessLog", path=endings.LOG, log_format=log_format)


def _create_http_log(fields: Json, is_usual_sample: Json, is_notable_sample: Json) -> Json:
    is_grpc = _match_header("content-type", string_match={"prefix": "application/grpc"})
    is_notable = _match_any(
        {"response_flag_filter": {}},
        {"status_code_filter": _compare(HTTPStatus.INTERNAL_SERVER_ERROR)},
        {"duration_filter": _compare(round(1000 * SLOW_RESPONSE_S))},
        _match_all(is_grpc, {"grpc_status_filter": {"statuses": list(GRPC_FAILURES.values())}}),
    )
    is_from_user = _match_header(
        "user-agent", string_match={"prefix": OWN_AGENTS}, invert_match=True, treat_missing_header_as_empty=True
    )
    share = {"numerator": MILLION, "denominator": "MILLION"}
    limit = {"runtime_key": OVERALL_SHARE, "percent_sampled": share, "use_independent_randomness": True}
    is_sampled = _match_any(is_usual_sample, _match_all(is_notable, is_notable_sample))
    condition = _match_all(is_sampled, is_from_user, {"runtime_filter": limit})
    return _create_log({"json_format": HTTP_FIELDS | fields}) | {"filter": condition}


def _compare(minimum: int) -> Json:
    return {"comparison": {"op": "GE", "value": {"default_value": minimum, "runtime_key": "unused"}}}


def _match_header(name: str, **matcher: Any) -> Json:
    return {"header_filter": {"header": {"name": name, **matcher}}}


def _match_all(*filters: Json) -> Json:
    return {"and_filter": {"filters": filters}}


def _match_any(*filters: Json) -> Json:
    return {"or_filter": {"filters": filters}}
