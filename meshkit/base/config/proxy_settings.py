"""Parse and format the settings of a namespace's proxies, and supply their defaults."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any

from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import GIB, KIB, MIB
from meshkit.base.model.exposure import DEFAULT, ProxySettings

SIZES = {"Gi": GIB, "Mi": MIB, "Ki": KIB, "G": 10**9, "M": 10**6, "k": 10**3, "": 1}
AGENT_CPU_LIMIT_MILLIS = 500
"""The agent's CPU limit if only ``cpuLimit`` is set. A quota on limits.cpu needs one for each container."""


@dataclass(frozen=True)
class Unit:
    """A kind of Kubernetes quantity. ``factors`` convert from each suffix to the stored whole number."""

    factors: dict[str, int]
    format: Callable[[int], str]


def format_cpu(millis: int) -> str:
    """Format CPUs as the API server does, so that a stored object equals the desired one."""
    return f"{millis}m" if millis % 1000 else str(millis // 1000)


def format_bytes(size: int) -> str:
    """Format a size as the API server does, so that a stored object equals the desired one."""
    return min((f"{size // factor}{suffix}" for suffix, factor in SIZES.items() if size % factor == 0), key=len)


COUNT = Unit({"": 1}, str)
CPU = Unit({"": 1000, "m": 1}, format_cpu)
BYTES = Unit(SIZES, format_bytes)


@dataclass(frozen=True)
class Setting:
    """A field of ProxySettings with its range. A ``default`` of 0 stands for no limit."""

    field: str
    unit: Unit
    default: int
    least: int
    most: int


ACCESS_LOG = "accessLog"
RECORD_PATHS = "recordPaths"
OTLP_COLLECTOR = "otlpCollector"
ON = "on"
OFF = "off"
LOG_LEVELS = (OFF, "errors", "all")
HIDES_PATHS = {ON: False, "true": False, "yes": False, DEFAULT: False, OFF: True, "false": True, "no": True}
"""The values of ``RECORD_PATHS``, with YAML's other words for them."""

COLLECTOR = re.compile(r"(?:http://)?(?P<host>[a-z0-9][a-z0-9.-]{0,252}):(?P<port>[1-9][0-9]{0,4})/?")
MAX_PORT = 65535
OTLP_HTTP_PORT = 4318

QUANTITIES = {
    "replicas": Setting("replicas", COUNT, default=2, least=1, most=100),
    "workers": Setting("workers", COUNT, default=1, least=1, most=64),
    "cpu": Setting("cpu_millis", CPU, default=50, least=1, most=64_000),
    "cpuLimit": Setting("cpu_limit_millis", CPU, default=0, least=100, most=64_000),
    "memory": Setting("memory_bytes", BYTES, default=64 * MIB, least=16 * MIB, most=256 * GIB),
    "memoryLimit": Setting("memory_limit_bytes", BYTES, default=GIB, least=128 * MIB, most=256 * GIB),
    "connections": Setting("connections", COUNT, default=3000, least=1, most=1_000_000),
    "window": Setting("window_bytes", BYTES, default=512 * KIB, least=64 * KIB, most=64 * MIB),
    "agentCpu": Setting("agent_cpu_millis", CPU, default=20, least=1, most=64_000),
    "agentCpuLimit": Setting("agent_cpu_limit_millis", CPU, default=0, least=100, most=64_000),
    "agentMemory": Setting("agent_memory_bytes", BYTES, default=48 * MIB, least=16 * MIB, most=256 * GIB),
    "agentMemoryLimit": Setting("agent_memory_limit_bytes", BYTES, default=256 * MIB, least=128 * MIB, most=256 * GIB),
}
SETTINGS = (*QUANTITIES, ACCESS_LOG, RECORD_PATHS, OTLP_COLLECTOR)
"""All keys."""

REQUESTS = ("cpu", "memory", "agentCpu", "agentMemory")
"""The keys that must not exceed the key with the suffix ``Limit``."""


def update(settings: ProxySettings, texts: Iterable[str]) -> ProxySettings:
    """Return the settings after changes of the form ``KEY=VALUE``, or raise UsageError."""
    changes: dict[str, Any] = {}
    for text in texts:
        key, _, value = text.partition("=")
        if key not in SETTINGS:
            reason = describe_unknown(key, list(SETTINGS), "setting of proxies")
            raise UsageError(f"{key!r}: {reason}", hint="use KEY=VALUE, such as cpuLimit=1")
        if key == ACCESS_LOG:
            changes["access_log"] = _parse_log_level(value)
        elif key == RECORD_PATHS:
            changes["hides_paths"] = _parse_record_paths(value)
        elif key == OTLP_COLLECTOR:
            changes["otlp_collector"] = _parse_collector(value)
        else:
            changes[QUANTITIES[key].field] = 0 if value == DEFAULT else _parse(key, value)
    changed = replace(settings, **changes)
    _check_requests(changed)
    return changed


def add_defaults(settings: ProxySettings) -> ProxySettings:
    """Return the values that apply. Only CPU limits can remain 0."""
    values: dict[str, Any] = {each.field: getattr(settings, each.field) or each.default for each in QUANTITIES.values()}
    values["access_log"] = settings.access_log or OFF
    if settings.cpu_limit_millis and not settings.agent_cpu_limit_millis:
        limit = min(settings.cpu_limit_millis, AGENT_CPU_LIMIT_MILLIS)
        values["agent_cpu_limit_millis"] = max(limit, settings.agent_cpu_millis)
    return replace(settings, **values)


def describe(settings: ProxySettings) -> dict[str, str]:
    """Return the values that are set by their keys, in the form that ``update`` reads."""
    values = {key: getattr(settings, each.field) for key, each in QUANTITIES.items()}
    texts = {key: QUANTITIES[key].unit.format(value) for key, value in values.items() if value}
    others = {
        ACCESS_LOG: settings.access_log,
        RECORD_PATHS: OFF if settings.hides_paths else "",
        OTLP_COLLECTOR: settings.otlp_collector,
    }
    return texts | {key: text for key, text in others.items() if text}


def describe_applied(settings: ProxySettings) -> dict[str, str]:
    """Return the values that apply by their keys, including the defaults."""
    texts = describe(add_defaults(settings))
    texts.setdefault(RECORD_PATHS, ON)
    texts.setdefault(OTLP_COLLECTOR, OFF)
    return texts


def get_telemetry_config(settings: ProxySettings) -> dict[str, Any]:
    """Return the proxies' configuration for the access log, the record and spans. It is empty for the defaults."""
    config: dict[str, Any] = {}
    if settings.access_log:
        config["access_log"] = settings.access_log
    if settings.hides_paths:
        config["record_paths"] = False
    if settings.otlp_collector:
        config["otlp_collector"] = settings.otlp_collector
    return config


def get_resources(settings: ProxySettings, *, for_agent: bool) -> dict[str, dict[str, str]]:
    """Return the resources of the containers of Envoy and the relay, or of the agent's containers."""
    values = describe(add_defaults(settings))
    keys = {"cpu": "agentCpu", "memory": "agentMemory"} if for_agent else {"cpu": "cpu", "memory": "memory"}
    return {
        "requests": {resource: values[key] for resource, key in keys.items()},
        "limits": {resource: values[f"{key}Limit"] for resource, key in keys.items() if f"{key}Limit" in values},
    }


def _parse_log_level(text: str) -> str:
    if text in (OFF, DEFAULT):
        return ""
    if text not in LOG_LEVELS:
        raise UsageError(f"invalid value {text!r} for {ACCESS_LOG}", hint=f"use one of: {', '.join(LOG_LEVELS)}")
    return text


def _parse_record_paths(text: str) -> bool:
    if text.lower() not in HIDES_PATHS:
        raise UsageError(f"invalid value {text!r} for {RECORD_PATHS}", hint=f"use {ON} or {OFF}")
    return HIDES_PATHS[text.lower()]


def _parse_collector(text: str) -> str:
    """Return ``HOST:PORT``. Errors don't repeat the text, because a URL can contain a password."""
    if text in (OFF, DEFAULT):
        return ""
    found = COLLECTOR.fullmatch(text.lower())
    if not found or int(found["port"]) > MAX_PORT:
        raise UsageError(
            f"invalid value for {OTLP_COLLECTOR}: expected HOST:PORT of a receiver for OTLP over gRPC, without TLS",
            hint=f"use {OFF}, or follow this example: {OTLP_COLLECTOR}=otel-collector.monitoring.svc:4317",
        )
    if int(found["port"]) == OTLP_HTTP_PORT:
        raise UsageError(
            f"invalid value for {OTLP_COLLECTOR}: port {OTLP_HTTP_PORT} is for OTLP over HTTP, but proxies use gRPC",
            hint=f"use the collector's port for gRPC: {OTLP_COLLECTOR}={found['host']}:4317",
        )
    return f"{found['host']}:{found['port']}"


def _parse(key: str, text: str) -> int:
    setting = QUANTITIES[key]
    found = re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]{1,6})?)([A-Za-z]*)", text)
    number = Decimal(found[1]) * setting.unit.factors.get(found[2], 0) if found else Decimal(0)
    if number != int(number) or not setting.least <= number <= setting.most:
        limits = f"{setting.unit.format(setting.least)} to {setting.unit.format(setting.most)}"
        raise UsageError(f"invalid value {text!r} for {key}", hint=f"use a value from {limits}, or {key}={DEFAULT}")
    return int(number)


def _check_requests(settings: ProxySettings) -> None:
    applied = add_defaults(settings)
    texts = describe(applied)
    for key in REQUESTS:
        limit = getattr(applied, QUANTITIES[f"{key}Limit"].field)
        if limit and getattr(applied, QUANTITIES[key].field) > limit:
            raise UsageError(
                f"{key}={texts[key]} is more than {key}Limit={texts[f'{key}Limit']}",
                hint=f"lower {key}, or add the setting {key}Limit={texts[key]}",
                scope=str(settings.place),
            )
