"""Set timeouts of Envoy that are shorter than the path or the service needs."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tracing.breaking.breakage import breakage
from tracing.world import World


@contextmanager
def _entry(world: World, kind: str, name: str, **body: Any) -> Iterator[None]:
    """Write a config entry that breaks the path until the context exits."""
    world.config(kind, name, **body)
    world.fails()
    yield
    world.no_config(kind, name)


def _router(**destination: str) -> dict[str, Any]:
    other = {"Match": {"HTTP": {"PathPrefix": "/other"}}, "Destination": {"RequestTimeout": "25ms"}}
    return {"Routes": [other, {"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": destination}]}


@breakage("request_timeout_short", "source sidecar", words=("20 ms", "RequestTimeout in service-resolver backend"))
def request_timeout_of_the_resolver(world: World) -> Iterator[None]:
    with world.http(), _entry(world, "service-resolver", world.destination.name, RequestTimeout="20ms"):
        yield


@breakage("request_timeout_short", "source sidecar", words=("15 ms", "Routes[1].Destination.RequestTimeout"))
def request_timeout_of_the_router(world: World) -> Iterator[None]:
    with world.http(), _entry(world, "service-router", world.destination.name, **_router(RequestTimeout="15ms")):
        yield


@breakage("request_timeout_short", "source sidecar", words=("30 ms", "IdleTimeout in service-router backend"))
def idle_timeout_of_the_router(world: World) -> Iterator[None]:
    with world.http(), _entry(world, "service-router", world.destination.name, **_router(IdleTimeout="30ms")):
        yield


@breakage("request_timeout_short", "destination sidecar", words=("200 ms", "LocalRequestTimeoutMs in service-defaults"))
def local_request_timeout(world: World) -> Iterator[None]:
    with world.http(LocalRequestTimeoutMs=200):
        world.configured(world.destination, '"timeout": "0.200s"')
        world.switch("slow")
        yield
        world.switch("")


@breakage("request_timeout_short", "destination sidecar", words=("local_idle_timeout_ms in the registration",))
def local_idle_timeout(world: World) -> Iterator[None]:
    with world.http():
        world.register(world.destination.sidecar(Config={"xds_fetch_timeout_ms": 2000, "local_idle_timeout_ms": 300}))
        world.configured(world.destination, '"idle_timeout": "0.300s"')
        world.switch("slow")
        yield
        world.switch("")
        world.register(world.destination.sidecar())


@breakage("connect_timeout_short", "source sidecar", words=("20 ms", "connect_timeout_ms in the registration"))
def connect_timeout_of_the_upstream(world: World) -> Iterator[None]:
    with world.upstream(connect_timeout_ms=20):
        world.fails()
        yield


@breakage("connect_timeout_short", "source sidecar", words=("Defaults.ConnectTimeoutMs in service-defaults frontend",))
def connect_timeout_of_all_upstreams(world: World) -> Iterator[None]:
    with _entry(world, "service-defaults", world.source.name, UpstreamConfig={"Defaults": {"ConnectTimeoutMs": 20}}):
        yield


@breakage("connect_timeout_short", "destination sidecar", words=("100 ms", "local_connect_timeout_ms"))
def local_connect_timeout(world: World) -> Iterator[None]:
    """Drop the sidecar's connection attempts, as the kernel does if the service's listen queue is full."""
    world.register(world.destination.sidecar(Config={"xds_fetch_timeout_ms": 2000, "local_connect_timeout_ms": 100}))
    world.configured(world.destination, '"connect_timeout": "0.100s"')
    with world.dropped(world.destination.address, "INPUT", "-p", "tcp", "--dport", "8080"):
        yield
    world.register(world.destination.sidecar())
