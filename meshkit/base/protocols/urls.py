"""Parse the URLs of servers as their clients write them. No result and no error contains a password."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from meshkit.base.protocols.exchange_steps import TlsMode

HEALTH_CHECK = "/grpc.health.v1.Health/Check"
MISSING_METHOD = "MeshkitTrace"
NAME = re.compile(r"[-\w.$@]{0,63}")
HOST_NAME = re.compile(r"(?=.{0,254}$)([-\w]{1,63}\.)*([-\w]{1,63})?", re.ASCII)
TLS_MODES: dict[str, TlsMode] = {
    "allow": "prefer",
    "prefer": "prefer",
    "disable": "disable",
    "require": "require",
    "verify-ca": "require",
    "verify-full": "verify",
}


class Scheme(NamedTuple):
    """A protocol, whether TLS precedes it, and its usual port. ``tcp`` and ``udp`` have no protocol."""

    protocol: str
    has_tls: bool = False
    port: int = 0


SCHEMES = {
    "http": Scheme("http", port=80),
    "https": Scheme("http", has_tls=True, port=443),
    "h2c": Scheme("http2", port=80),
    "h2": Scheme("http2", has_tls=True, port=443),
    "grpc": Scheme("grpc"),
    "grpcs": Scheme("grpc", has_tls=True, port=443),
    "postgres": Scheme("postgres", port=5432),
    "mysql": Scheme("mysql", port=3306),
    "redis": Scheme("redis", port=6379),
    "rediss": Scheme("redis", has_tls=True, port=6379),
    "mongodb": Scheme("mongodb", port=27_017),
    "mongodbs": Scheme("mongodb", has_tls=True, port=27_017),
    "ssh": Scheme("ssh", port=22),
    "dns": Scheme("dns", port=53),
    "tcp": Scheme(""),
    "udp": Scheme(""),
}
ALIASES = {
    "postgresql": "postgres",
    "mariadb": "mysql",
    "valkey": "redis",
    "valkeys": "rediss",
    "ws": "http",
    "wss": "https",
}
WITH_LOGIN = frozenset({"postgres", "mysql", "redis", "mongodb", "ssh"})
OVER_HTTP2 = ("http2", "grpc")
OVER_HTTP = ("http", *OVER_HTTP2)
OVER_UDP = frozenset({"dns", "udp"})


@dataclass(frozen=True)
class MongoOptions:
    """The parts of a MongoDB URL that decide which servers a driver uses."""

    other_hosts: tuple[tuple[str, int], ...] = ()
    uses_srv: bool = False
    replica_set: str = ""
    is_direct: bool = False


@dataclass(frozen=True)
class ServerUrl:
    """A URL without secrets, except in the query of an HTTP path. ``scheme`` is a key of SCHEMES, or empty."""

    host: str
    port: int
    scheme: str = ""
    path: str = "/"
    user: str = ""
    database: str = ""
    tls_mode: TlsMode = "prefer"
    is_websocket: bool = False
    mongo: MongoOptions | None = None


def parse_url(text: str) -> ServerUrl:
    """Parse a URL or ``HOST:PORT[/PATH]``. Raise ValueError with a text that quotes nothing."""
    name, _, rest = text.partition("://") if "://" in text else ("", "", text)
    written, _, variant = name.lower().removeprefix("jdbc:").partition("+")  # also SQLAlchemy's postgresql+psycopg
    name = ALIASES.get(written, written)
    if name and name not in SCHEMES:
        raise ValueError(f"expected one of the schemes {', '.join(SCHEMES)}")
    scheme = SCHEMES.get(name, Scheme(""))
    login, rest = _split_login(rest, scheme)
    if scheme.protocol == "mongodb":
        return _parse_mongodb(rest, scheme, uses_srv=variant == "srv")
    host, port, url = _split_host(rest, scheme)
    if scheme.protocol == "postgres":
        options = dict(parse_qsl(url.query))
        user = _check_name(options.get("user") or unquote(login.partition(":")[0]), "user")
        database = _check_name(options.get("dbname") or unquote(url.path[1:]), "database")
        if (mode := options.get("sslmode", "prefer")) not in TLS_MODES:
            raise ValueError(f"expected one of these values for sslmode: {', '.join(TLS_MODES)}")
        return ServerUrl(host, port, name, user=user, database=database, tls_mode=TLS_MODES[mode])
    return ServerUrl(
        host, port, name, _choose_path(name, url.path or "/", url.query), is_websocket=written in ("ws", "wss")
    )


def _split_host(rest: str, scheme: Scheme) -> tuple[str, int, SplitResult]:
    try:
        url = urlsplit(f"//{rest}")
        host = (url.hostname or "").encode("idna").decode()
        port = scheme.port if url.port is None else url.port
    except ValueError:
        host = ""
        port = 0
    if not host or not port:
        raise ValueError("expected one host name and a port from 1 to 65535")
    return host, port, url


def _parse_mongodb(rest: str, scheme: Scheme, *, uses_srv: bool) -> ServerUrl:
    """Parse the part after the login (https://www.mongodb.com/docs/manual/reference/connection-string/)."""
    authority = re.split(r"[/?#]", rest)[0]
    if uses_srv and re.search(r"[,:]", authority):
        raise ValueError("expected one host name without a port after mongodb+srv://")
    (host, port), *others = (_split_host(each, scheme)[:2] for each in authority.split(","))
    options = {key.lower(): value for key, value in parse_qsl(rest.partition("?")[2])}
    tls = options.get("tls") or options.get("ssl")
    has_tls = tls.lower() == "true" if tls else uses_srv or scheme.has_tls
    mongo = MongoOptions(
        other_hosts=tuple(others),
        uses_srv=uses_srv,
        replica_set=_check_name(options.get("replicaset", ""), "replica set"),
        is_direct=options.get("directconnection", "").lower() == "true",
    )
    return ServerUrl(host, port, "mongodbs" if has_tls else "mongodb", mongo=mongo)


def _split_login(rest: str, scheme: Scheme) -> tuple[str, str]:
    """Remove the login. A password with an unescaped slash would otherwise pass as a host and a path."""
    if scheme.protocol not in WITH_LOGIN:
        authority = re.split(r"[/?#]", rest)[0]
        has_free_path = scheme.protocol in ("http", "http2", "")
        if "@" in (authority if has_free_path else rest):
            raise ValueError("remove the login before the @, which meshkit doesn't need")
        return "", rest
    login, _, rest = rest.rpartition("@")
    if re.search(r"[/?#]", login):
        raise ValueError("the URL is ambiguous; remove its password, which meshkit doesn't need")
    return login, rest


def _choose_path(name: str, path: str, query: str) -> str:
    protocol = SCHEMES[name].protocol if name else "http"
    if protocol in ("http", "http2"):
        return f"{path}?{query}" if query else path
    if protocol == "grpc" and path not in ("/", HEALTH_CHECK):
        # A call of the real method could change data. A missing method takes the same route through proxies.
        return f"/{_check_name(path[1:].partition('/')[0], 'gRPC service')}/{MISSING_METHOD}"
    if protocol == "dns" and not HOST_NAME.fullmatch(path[1:]):
        raise ValueError("expected a host name to resolve as the path")
    return path if protocol == "dns" else "/"


def _check_name(name: str, what: str) -> str:
    if not NAME.fullmatch(name):
        raise ValueError(f"expected the name of a {what} with at most 63 letters, digits, dots and dashes")
    return name
