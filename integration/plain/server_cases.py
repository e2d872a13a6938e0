"""Define paths to real servers. Each function returns the destination, and the command of the server's own client."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import NamedTuple

from plain import real_servers as real
from plain.grpc_program import MUTUAL, PLAIN, SECURE
from plain.real_servers import GRPC, HOST, OTHER_HOST, publish
from plain.world import HERE, SPACE, wait

NGINX = "nginx.ingress.kubernetes.io"
ECHO = """import socket; s = socket.socket(type=2); s.bind(("", 53)); [s.sendto(*s.recvfrom(99)) for _ in range(999)]"""
CURL = "curl -fsSkLm9"


class Case(NamedTuple):
    """``text`` must be in the output. ``is_repaired`` means that the fix is a command after which the client works."""

    prepare: Callable
    verdict: str
    code: str = "-"
    text: str = ""
    tested: str = "application"
    is_repaired: bool = False


def mariadb(w, *, is_blocked=False, is_full=False):
    real.start_client(w)
    name = publish(w, real.start_mariadb(w, "--max-connections=10" * is_full), 3306)
    if is_blocked:
        real.run(w, w.source, f"for i in $(seq 110); do /bin/nc {name} 3306 </dev/null; done")
    if is_full:
        real.run(
            w, w.source, f"for i in $(seq 10); do mariadb -h {name} -u app -e 'do sleep(999)' >/dev/null 2>&1 & done"
        )
    client = f"mariadb -h {name} -u app -e 'select 1'"
    wait(lambda: bool(real.run(w, w.source, client)[0]) == (is_blocked or is_full), "the state of MariaDB")
    return f"{name}:3306", client


def postgres(w, rules, url="postgres://app:canary@{}/postgres"):
    real.start_client(w)
    name = publish(w, real.start_postgres(w, rules), 5432)
    return url.format(name), f"psql -w -h {name} -U app postgres -c 'select 1'"


def redis(w, options="--protected-mode no", other=None):
    real.start_client(w)
    pod = real.start_redis(w, options, 7000)
    if other is not None:
        real.start_redis(w, other, 7000, app=pod)
    name = w.service(7000, port=7000, app=pod, endpoints=1 if other is None else 2)
    return f"{name}:7000", f"for i in $(seq 30); do redis-cli -h {name} -p 7000 ping | grep PONG || exit; done"


def redis_with_replica(w):
    real.start_client(w)
    master = real.start_redis(w)
    real.start_redis(w, f"--protected-mode no --replicaof {w.address(master)} 6379", app=master)
    name = w.service(6379, port=6379, app=master, endpoints=2)
    return f"redis://{name}", f"for i in $(seq 30); do redis-cli -h {name} set a b | grep OK || exit; done"


def localhost(w):
    real.start_client(w)
    w.service(5432, port=5432)
    return "localhost:5432", "pg_isready -h localhost"


def grpc(w, port, url="{}", port_name=""):
    real.start_client(w)
    address = f"{publish(w, real.start_grpc(w), port, port_name)}.{SPACE}.svc:{port}"
    is_secure = port != PLAIN and not url.startswith("grpc:")
    return url.format(address), f"{GRPC} call {address} {'/files/tls.crt' * is_secure}"


def http_to_grpc(w):
    url, _ = grpc(w, PLAIN, "http://{}")
    return url, f"{CURL} {url}"


def udp(w, transport="UDP", target=53):
    """Use the only UDP port that the lab's firewall allows between pods."""
    real.start_client(w)
    pod = real.start(w, f"exec {sys.executable} -c '{ECHO}'", 53, user=0)
    name = w.service(app=pod, ports=[{"port": 8125, "targetPort": target, "protocol": transport}])
    return f"{name}:8125", f"echo echo | socat -t2 - UDP4:{name}:8125 | grep echo"


def dns(w, name):
    real.start_client(w)
    return f"dns://kube-dns.kube-system/{name}", f"dig @kube-dns.kube-system {name} | grep NOERROR"


def web(w, directives="return 200 ok;"):
    pod = real.start_nginx(w, f"server {{ listen 8080; {directives} }}")
    return pod, w.service(app=pod)


def nginx(w, directives="return 200 ok;", *, is_denied=False, **settings):
    pod, service = web(w, directives)
    real.use_nginx(w, service, 80, **settings)
    if is_denied:
        w.policy(pod, ingress=[])
    return f"http://{HOST}", f"{CURL} http://{HOST}"


def nginx_with_prefix(w):
    url, _ = nginx(w, "location = /v1 { return 200 ok; } location / { return 404; }")
    real.change_ingress(w, "/spec/rules/0/http/paths/0/path", "/api")
    return f"{url}/api/v1", f"{CURL} {url}/api/v1"


def nginx_without_secret(w):
    nginx(w)
    real.change_ingress(w, "/spec/rules/0/host", OTHER_HOST)
    real.change_ingress(w, "/spec/tls", [{"hosts": [OTHER_HOST], "secretName": "gone"}])
    return f"https://{OTHER_HOST}", f"curl -fsS --cacert /files/tls.crt https://{OTHER_HOST}"


def nginx_with_own_port(w):
    real.start_client(w)
    url = f"http://{web(w, 'return 302 /login;')[1]}"
    return url, f"{CURL} {url}"


def nginx_with_old_address(w):
    real.start_client(w)
    old, _ = web(w)
    _, front = web(w, f"location / {{ proxy_connect_timeout 1s; proxy_pass http://{w.address(old)}:8080; }}")
    w.lab.kubectl(HERE, "-n", SPACE, "delete", "pod", old)
    wait(lambda: real.run(w, w.source, f"{CURL} http://{front}")[0], "the end of the old pod")
    return f"http://{front}", f"{CURL} http://{front}"


def nginx_to_grpc(w):
    real.use_nginx(w, publish(w, real.start_grpc(w), PLAIN, "grpc"), PLAIN)
    return f"http://{HOST}", f"{CURL} http://{HOST}"


def traefik(w, directives="return 200 ok;", *, port=80, annotations=None):
    real.use_traefik(w, web(w, directives)[1], port, annotations)
    return f"http://{HOST}", f"{CURL} http://{HOST}"


def traefik_to_tls(w):
    pod = real.start_nginx(w, "server { listen 8443 ssl; return 200 ok; }", 8443)
    real.use_traefik(w, publish(w, pod, 8443, "https"), 8443)
    return f"http://{HOST}", f"{CURL} http://{HOST}"


def traefik_without_middleware(w):
    url, client = traefik(w)
    real.change_ingress(w, "/metadata/annotations", dict.fromkeys(LOGIN, "gone@file"))
    wait(lambda: real.run(w, w.source, client)[0], "Traefik's new configuration")
    return url, client


def traefik_to_grpc(w):
    real.use_traefik(w, publish(w, real.start_grpc(w), PLAIN, "grpc"), PLAIN)
    return f"grpc://{HOST}:80", f"{GRPC} call {HOST}:80"


def traefik_with_login(w, **settings):
    return traefik(w, **settings)[0], f"curl -sI http://{HOST} | grep 401"


LOGIN = {"traefik.ingress.kubernetes.io/router.middlewares": "login@file"}
REDIRECT = "return 308 https://$host$request_uri;"
LARGE_COOKIE = f"set $a {'a' * 3000}; add_header Set-Cookie a=$a$a$a; return 200 ok;"
ALLOW_LIST = {
    "plain": "allow 192.0.2.0/24; deny all;",
    "annotations": {f"{NGINX}/whitelist-source-range": "192.0.2.0/24"},
}
DENY_LIST = {"plain": "deny 0.0.0.0/0;", "annotations": {f"{NGINX}/denylist-source-range": "0.0.0.0/0"}}
REWRITE = {"plain": "rewrite ^ /old break;", "annotations": {f"{NGINX}/rewrite-target": "/old"}}
ONLY_ROOT = "location = / { return 200 ok; } location / { return 404; }"
TRUST = "host all app all trust"
CASES = {
    "MariaDB": Case(mariadb, "healthy", text="asks for a login"),
    "MariaDB blocks pod": Case(lambda w: mariadb(w, is_blocked=True), "broken", "server_refuses", "is blocked"),
    "MariaDB is full": Case(lambda w: mariadb(w, is_full=True), "degraded", "server_refuses", "Too many connections"),
    "PostgreSQL": Case(lambda w: postgres(w, TRUST), "healthy", text="postgres://app@"),
    "PostgreSQL without rule": Case(
        lambda w: postgres(w, "host all x all trust"), "broken", "server_refuses", "pg_hba"
    ),
    "PostgreSQL without user": Case(lambda w: postgres(w, TRUST, "{}:5432"), "unknown", "server_refuses", "USER@"),
    "Redis on unknown port": Case(redis, "healthy", text="Redis responds"),
    "Redis in protected mode": Case(lambda w: redis(w, "--protected-mode yes"), "broken", "server_refuses", "DENIED"),
    "one Redis refuses": Case(
        lambda w: redis(w, other="--protected-mode yes"), "degraded", "endpoint_failing", "requests fail only at pod"
    ),
    "Redis with replica": Case(redis_with_replica, "degraded", "endpoint_roles_differ", "has the role replica"),
    "localhost": Case(localhost, "broken", "destination_is_source", "these Services have that port", "connection"),
    "gRPC with client certificate": Case(
        lambda w: grpc(w, MUTUAL, port_name="grpc"), "unknown", "tls_client_certificate_required", tested="connection"
    ),
    "nginx passes prefix on": Case(nginx_with_prefix, "broken", "route_prefix_kept", "/api"),
    "nginx lacks Secret": Case(nginx_without_secret, "broken", "tls_name_mismatch", "names the Secret gone"),
    "nginx redirects to own port": Case(
        nginx_with_own_port, "broken", "service_port_unknown", "absolute_redirect", "connection"
    ),
    "nginx keeps old address": Case(nginx_with_old_address, "broken", "response_error", "which no pod or Service has"),
    "Traefik distrusts pod": Case(traefik_to_tls, "broken", "route_setting_unusable", "ServersTransport", "proxy"),
    "Traefik lacks middleware": Case(
        traefik_without_middleware, "broken", "route_setting_unusable", "gone@file", "proxy"
    ),
    "gRPC on unknown port": Case(lambda w: grpc(w, PLAIN), "healthy", text="SERVING"),
    "gRPC on port https": Case(lambda w: grpc(w, SECURE, port_name="https"), "healthy", text="SERVING"),
    "gRPC with https URL": Case(lambda w: grpc(w, SECURE, "https://{}"), "healthy", text="SERVING"),
    "gRPC without TLS": Case(lambda w: grpc(w, SECURE, "grpc://{}"), "broken", "tls_expected", tested="connection"),
    "HTTP/1.1 to gRPC": Case(http_to_grpc, "degraded", "response_only_http2"),
    "UDP": Case(udp, "unknown", text="sends no datagrams", tested="nothing"),
    "UDP to wrong port": Case(
        lambda w: udp(w, target=9125), "broken", "destination_not_listening", tested="nothing", is_repaired=True
    ),
    "UDP behind TCP port": Case(
        lambda w: udp(w, "TCP"), "broken", "destination_not_listening", tested="connection", is_repaired=True
    ),
    "DNS": Case(lambda w: dns(w, "kubernetes.default.svc.cluster.local"), "healthy"),
    "DNS without name": Case(
        lambda w: dns(w, "gone.default.svc.cluster.local"), "broken", "server_refuses", "NXDOMAIN"
    ),
    "nginx redirects": Case(lambda w: nginx(w, plain=REDIRECT), "healthy", text=f"at https://{HOST}"),
    "nginx redirects to denied pod": Case(
        lambda w: nginx(w, plain=REDIRECT, is_denied=True), "broken", "ingress_policy_denies", "timed out", "proxy"
    ),
    "nginx has allow list": Case(lambda w: nginx(w, **ALLOW_LIST), "broken", "route_refuses", "whitelist", "proxy"),
    "nginx has deny list": Case(lambda w: nginx(w, **DENY_LIST), "broken", "route_refuses", "that range", "proxy"),
    "nginx rewrites path": Case(
        lambda w: nginx(w, ONLY_ROOT, **REWRITE), "broken", "route_refuses", "rewrite-target-", "proxy"
    ),
    "nginx sends HTTP/1.1 to gRPC": Case(nginx_to_grpc, "broken", "route_protocol_wrong", "=GRPC", "connection"),
    "nginx has small buffer": Case(
        lambda w: nginx(w, LARGE_COOKIE), "broken", "route_headers_too_large", "too big header", "proxy"
    ),
    "Traefik": Case(traefik, "healthy"),
    "Traefik passes login on": Case(lambda w: traefik_with_login(w, directives="return 401;"), "healthy"),
    "Traefik asks for login": Case(
        lambda w: traefik_with_login(w, annotations=LOGIN), "healthy", text="may have sent", tested="proxy"
    ),
    "Traefik has wrong port": Case(
        lambda w: traefik(w, port=8080), "broken", "route_backend_missing", "port not found", "proxy", is_repaired=True
    ),
    "Traefik sends HTTP/1.1 to gRPC": Case(
        traefik_to_grpc, "broken", "route_protocol_wrong", "h2c", "proxy", is_repaired=True
    ),
}
