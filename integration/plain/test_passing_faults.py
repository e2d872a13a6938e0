"""Trace faults that come and go, or that are over when the trace starts."""

from __future__ import annotations

import json

import pytest
from plain import real_servers as real
from plain.application import GREETING, SILENT
from plain.faults import forget_idle, url
from plain.server_cases import TRUST, postgres, web
from plain.world import HERE, LONG_S, SPACE, wait

from meshkit.base.kubernetes import is_ready

pytestmark = pytest.mark.lab
with_real_programs = pytest.mark.usefixtures("real_programs")
NODE = """const server = require("http").createServer((request, response) => response.end("ok"));
server.keepAliveTimeout = 1000; server.listen(8080, "0.0.0.0");"""


def finish(process):
    found = json.loads(process.communicate(timeout=LONG_S)[0])
    print(found)  # noqa: T201 - for the report of a failed test
    assert (found["verdict"], process.returncode) == ("degraded", 1)
    return found


def test_server_that_was_killed_for_memory_degrades(w):
    pod = w.server(resources={"limits": {"memory": "100Mi"}})
    request = ("wget", "-qO-", f"http://{w.address(pod)}:8080/allocate")
    w.lab.kubectl(HERE, "-n", SPACE, "exec", "client", "--", *request, check=False)

    def has_recovered():
        found = w.get("Pod", pod)
        return found["status"]["containerStatuses"][0]["restartCount"] and is_ready(found)

    wait(has_recovered, "the restart")
    found = w.expect("degraded container_restarted", url(w, app=pod), text="memory limit of 100Mi")
    assert "(OOMKilled) at " in found["cause"]["evidence"]
    w.paste(found["cause"]["fix"])


def test_watch_reports_lost_dns_queries_and_its_totals(w):
    process = w.start_watch(url(w))
    w.filter(HERE, "prerouting", f"ip saddr {w.address('client')} udp dport 53 numgen inc mod 50 == 49 drop")
    found = finish(process)
    assert (found["first_broken"], found["cause"]["code"]) == ("dns", "dns_unreliable")
    assert "loss of UDP packets" in found["cause"]["fix"]
    assert int(found["hops"][-1]["detail"].rstrip(")").split()[-1]) > 62


@with_real_programs
def test_watch_reports_rollout_without_delay(w):
    spec = real.create_spec(real.create_nginx_script("server { listen 8080; return 200 ok; }"), 8080)
    template = {"metadata": {"labels": {"app": "rolling"}}, "spec": spec}
    workload = {"replicas": 2, "selector": {"matchLabels": {"app": "rolling"}}, "template": template}
    workload["strategy"] = {"rollingUpdate": {"maxUnavailable": 1}}  # deletes a pod without waiting for a new one
    w.create("apps/v1", "Deployment", "rolling", spec=workload)
    process = w.start_watch(url(w, app="rolling", endpoints=2), duration="45s")
    w.lab.kubectl(HERE, "-n", SPACE, "rollout", "restart", "deployment/rolling")
    found = finish(process)
    # Whether a request meets a stopped pod depends on a race between the kubelet and kube-proxy.
    assert found["cause"]["code"] in ("rollout_without_delay", "destination_terminated")
    assert "no preStop delay" in found["cause"]["evidence"]
    assert any("was deleted" in each for each in found["watch"])
    w.paste(found["cause"]["fix"])


@with_real_programs
def test_server_that_closes_idle_connections_before_nginx_degrades(w):
    server = w.address(real.start(w, f"exec node -e '{NODE}'", 8080))
    location = 'location / { proxy_http_version 1.1; proxy_set_header Connection ""; proxy_pass http://app; }'
    upstream = f"upstream app {{ server {server}:8080; keepalive 320; keepalive_timeout 60s; }}"
    proxy = real.start_nginx(w, f"{upstream} server {{ listen 8080; {location} }}")
    # Holding back the server's FIN widens the race from a round trip to the time until the next request.
    table = w.filter(HERE, "forward", f"ip saddr {server} tcp flags & fin == fin counter drop")
    post = "curl -s -d x http://127.0.0.1:8080"
    assert real.run(w, proxy, post)[1] == "ok"
    wait(lambda: "packets 0 " not in w.on_node(HERE, "nft", "list", "table", "ip", table), "the server's FIN")
    assert "502" in real.run(w, proxy, post)[1]
    w.on_node(HERE, "nft", "flush", "table", "ip", table)

    found = w.expect(
        "degraded keepalive_mismatch", url(w, app=proxy), text="after 1 s, and the proxy reuses them for 60"
    )
    assert "while reading response header" in found["log_lines"][-1]


@with_real_programs
def test_upload_that_nginx_refused_degrades(w):
    pod, service = web(w, "client_max_body_size 4; location / { return 200 ok; }")
    assert "413" in real.run(w, pod, "curl -s -d too-large http://127.0.0.1:8080/?token=canary")[1]
    w.expect("degraded proxy_logged_errors", f"http://{service}", text="client_max_body_size")


@with_real_programs
def test_idle_connections_to_database_are_tested(w):
    target, _ = postgres(w, TRUST)
    w.expect("healthy", target, "--idle", "1s")
    forget_idle(w, 5432, "reject with tcp reset")
    w.expect("degraded idle_connections_dropped", target, "--idle", "5s", text="(reset)")


def test_idle_connections_of_unknown_protocol_get_keepalives(w):
    target = f"tcp://{w.service(SILENT, port=SILENT)}:{SILENT}"
    w.expect("healthy", target, "--idle", "1s")
    forget_idle(w, SILENT, "drop")
    w.expect("degraded idle_connections_dropped", target, "--idle", "5s", text="(timeout)")


def test_idle_test_that_cannot_run_is_unknown(w):
    assert "idle connections" in w.expect("unknown", f"{w.address()}:{GREETING}", "--idle", "1s")["unavailable"]
