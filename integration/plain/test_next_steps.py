"""Test that a trace goes on from the symptom to its reason."""

from __future__ import annotations

import subprocess

import pytest
from plain import real_servers as real
from plain.faults import url
from plain.server_cases import nginx, web
from plain.world import HERE, SPACE, THERE, container, wait

from meshkit.clusters.backends.client_protocols import Ref

pytestmark = pytest.mark.lab
with_real_programs = pytest.mark.usefixtures("real_programs")
WEBSOCKET = """require("http").createServer((request, response) => response.writeHead(400).end())
.on("upgrade", (request, socket) => socket.on("error", Boolean).write("HTTP/1.1 101 OK\\r\\n\\r\\n")).listen(8080);"""


def forward_zone(w, zone, *servers):
    """Let CoreDNS forward a zone, and wait until it has loaded the new settings."""
    ref = Ref("ConfigMap", "coredns", "kube-system")
    before = w.kube[HERE].get(ref)["data"]["Corefile"]
    pods = ("-n", "kube-system", "-l", "k8s-app=kube-dns")

    def count_reloads():
        return w.lab.kubectl(HERE, "logs", *pods, "--tail=-1").count("Reloading complete")

    def write(text):
        count = count_reloads()
        w.kube[HERE].patch(ref, {"data": {"Corefile": text}})
        w.lab.kubectl(HERE, "annotate", "pods", *pods, "--overwrite", f"reload={count}")  # updates the volume at once
        wait(lambda: count_reloads() > count, "the reload of CoreDNS")

    w.undo.callback(write, before)
    write(f"{before}{zone}:53 {{\n  errors\n  forward . {' '.join(servers)}\n}}\n")
    return f"http://{w.address().replace('.', '-')}.{zone}:8080"


def test_silent_upstream_dns_server_is_named(w):
    w.filter(HERE, "forward", f"ip daddr {w.address()} udp dport 53 drop")
    found = w.expect("broken dns_upstream_failing", forward_zone(w, "silent.test", w.address()))
    assert f"{w.address()} fails (timeout)" in found["cause"]["evidence"]
    w.paste(found["cause"]["fix"])


def test_upstream_dns_server_that_disagrees_is_named(w):
    other = w.address(w.server(default="404"))
    target = forward_zone(w, "split.test", w.address(), other, "{\n policy round_robin\n }")
    w.expect("degraded dns_upstream_failing", target, text=f"{other} returns NXDOMAIN")


def test_cpu_limit_is_named_only_if_it_causes_the_delay(w):
    target = url(w, app=w.server(resources={"limits": {"cpu": "50m"}}))
    w.expect("degraded cpu_throttled", f"{target}/compute", text="CPU limit of 50m, and was throttled")
    w.expect("degraded response_slow", f"{target}/slow", text="the CPU limit of 50m adds only")


def test_silent_pod_behind_load_balancer_is_named(w):
    pod = w.server(at=THERE, app="server")
    arguments = w.remote(endpoints=2)
    w.filter(THERE, "forward", f"ip daddr {w.address(pod, THERE)} drop")
    w.expect("degraded endpoint_failing", *arguments, text=f"requests fail only at pod {pod}")


def test_evidence_names_the_pod_that_the_fix_selects(w):
    w.lab.kubectl(HERE, "-n", SPACE, "label", "pod", w.pod(app="wide", until=bool), "c=worker")
    meant = w.pod(app="web", until=bool)
    target = url(w, selector={"app": "web", "component": "controller"}, endpoints=0)
    w.expect("broken service_selects_nothing", target, text=f"pod {meant} has app=web")


def test_unready_pod_shows_its_probe_and_its_log(w):
    probe = {"tcpSocket": {"port": 1}, "periodSeconds": 1}
    main = container(command=["sh", "-c", "echo 'ERROR: no database'; exec sleep 9999"], readinessProbe=probe)
    pod = w.pod(containers=[main], until=bool)
    fields = f"involvedObject.name={pod},reason=Unhealthy"
    wait(lambda: w.kube[HERE].list("Event", SPACE, fields=fields), "the probe")
    found = w.expect("broken destination_not_ready", url(w, app=pod, endpoints=0), text="Readiness probe failed")
    assert found["log_lines"] == ["ERROR: no database"]


@with_real_programs
def test_page_about_client_certificate_is_broken(w):
    settings = "ssl_verify_client on; ssl_client_certificate /files/tls.crt; return 200 ok;"
    service = real.publish(w, real.start_nginx(w, f"server {{ listen 8443 ssl; {settings} }}", 8443), 8443)
    w.expect("broken tls_client_certificate_required", f"https://{service}.{SPACE}.svc:8443", text="status 400")


@with_real_programs
def test_missing_intermediate_certificate_is_named(w):
    for name, issuer in (("root", ""), ("middle", "root"), ("leaf", "middle")):
        command = f"openssl req -x509 -newkey ed25519 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt"
        command += f" -addext subjectAltName=DNS:*.{SPACE}.svc"
        command += f" -CA {issuer}.crt -CAkey {issuer}.key" if issuer else ""
        subprocess.run(command.split(), cwd=w.folder, check=True, capture_output=True)
    files = {name: (w.folder / name).read_text() for name in ("leaf.crt", "leaf.key")}
    w.kube[HERE].patch(Ref("Secret", "real", SPACE), {"stringData": files})
    settings = "ssl_certificate /files/leaf.crt; ssl_certificate_key /files/leaf.key; return 200 ok;"
    service = real.publish(w, real.start_nginx(w, f"server {{ listen 8443 ssl; {settings} }}", 8443), 8443)
    arguments = f"https://{service}.{SPACE}.svc:8443", "--ca-file", str(w.folder / "root.crt")
    found = w.expect("broken tls_untrusted", *arguments, text="sent only its own certificate")
    assert found["cause"]["fix"].startswith("append the issuer's intermediate")


@with_real_programs
def test_proxy_that_drops_upgrade_breaks_websocket(w):
    service = real.publish(w, real.start(w, f"exec node -e '{WEBSOCKET}'", 8080), 8080)
    real.use_nginx(w, service, 8080)
    w.expect("healthy", f"ws://{service}:8080", text="HTTP status 101")
    w.expect("broken websocket_refused", f"ws://{real.HOST}", text="the pod opens a WebSocket")


@with_real_programs
def test_wrong_host_settings_of_server_are_named(w):
    login = "location /login { return 302 http://localhost:3000/; }"
    _, service = web(w, login + " location / { if ($host != localhost) { return 403; } return 200 ok; }")
    w.expect("degraded request_rejected", f"http://{service}", text="allowed hosts")
    w.expect("degraded redirect_unreachable", f"http://{service}/login", text="the client itself")


@with_real_programs
def test_headers_choose_route_and_stay_secret(w):
    nginx(w, 'if ($http_authorization != "Bearer right-value") { return 401; } return 200 ok;')
    arguments = f"http://{real.OTHER_HOST}", "-H", f"Host: {real.HOST}", "-H"
    found = w.expect("healthy", *arguments, "Authorization: Bearer right-value", text="routes to port 80")
    assert "HTTP status 200" in found["hops"][-1]["detail"]
    w.expect("degraded request_rejected", *arguments, "Authorization: Bearer canary", text="valid credentials")
    assert "canary" not in str(w.get("Pod", w.source))
