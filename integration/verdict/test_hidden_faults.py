"""Cause faults that the proxies keep from callers. The views must report them as warnings.

The near cluster's Service has a closed target port, and one of the far cluster's two pods answers with status 500.
"""

import json
import os
import signal
from contextlib import suppress

import pytest
from expose.apps import CALLING, NGINX, SERVING, build_image, create_pod
from federation.mesh import wait_for
from pasting.shell import paste
from tracing.processes import envoy_of, frozen, program_at
from verdict.breaking.base import list_proxies
from verdict.shop import PORTS, Shop, create_service
from verdict.views import Views, open_page

from hint_commands import find_commands
from meshkit.clusters.concurrent_calls import call_each
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab
AVOIDED = "application_pod_avoided"
REFUSES = "application_refuses"
RESTART_S = 300


def create_server(name, status):
    pages = f'location / {{ return {status} "{name}\\n"; }}'
    probe = {"tcpSocket": {"port": PORTS["working"]}, "periodSeconds": 1, "timeoutSeconds": 10}
    pod = create_pod(name, f"{NGINX % pages}; sleep 9999", readinessProbe=probe)
    pod["metadata"]["labels"] = {"app": "servers"}
    return pod


@pytest.fixture(scope="module")
def shop(federated):
    made = Shop(federated.lab, *federated.names)
    closed = create_service("web")
    closed["spec"]["ports"][0]["targetPort"] = PORTS["closed"]
    parts = [
        (made.near, CALLING, create_pod("client", "sleep 9999")),
        (made.near, SERVING, closed, create_server("near", 200)),
        (made.far, SERVING, create_service("web"), create_server("good", 200), create_server("bad", 500)),
    ]
    federated.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in federated.names))
    try:
        call_each(lambda part: made.apply(*part), parts)
        made.expose("web")
        yield made
    finally:
        made.remove()


@pytest.fixture(scope="module")
def views(shop):
    with open_page(shop.lab) as address:
        yield Views(shop, address, monitors=())


def wait_for_warnings(views, view, *codes):
    return views.wait_for(view, lambda report: report.is_healthy and report.codes >= set(codes)).texts


def paste_fix(shop, text, *options):
    done = paste(shop.lab, " ".join((find_commands(text)[-1], *options)))
    assert done.returncode == 0, done.stderr


def test_views_report_avoided_pod_and_failover_while_calls_work(shop, views):
    wait_for(lambda: set(shop.count_answers(40)) == {"good"}, "answers from only the good pod")
    with shop.calling("web"):
        for view in ("page", "list", "status"):
            texts = wait_for_warnings(views, view, AVOIDED, REFUSES)
            assert "avoid pod bad, because" in texts[AVOIDED]
            assert f"callers use {shop.far}" in texts[REFUSES]
    paste_fix(shop, texts[AVOIDED])

    shop.kubectl(shop.far, SERVING, "delete", "pod", "bad")
    views.wait_for("list", lambda report: AVOIDED not in report.codes)
    traced = shop.lab.meshkit("trace", f"{shop.near}/{CALLING}", f"{shop.near}/{SERVING}/web", "-o", "json")
    found = json.loads(traced.stdout)
    assert (found["verdict"], found["cause"]["code"]) == ("degraded", REFUSES), traced.stdout


def test_status_names_proxy_whose_envoy_hangs_until_kubelet_restarts_it(shop, views):
    code = "proxies_envoy_silent"
    pod = list_proxies(shop)[0]
    pid = envoy_of(pod["status"]["podIP"])

    def has_restarted():
        containers = shop.read(shop.near, CALLING, f"pod/{pod['metadata']['name']}")["status"]["containerStatuses"]
        return all(each["ready"] for each in containers) and any(each["restartCount"] for each in containers)

    os.kill(pid, signal.SIGSTOP)
    try:
        assert pod["metadata"]["name"] in wait_for_warnings(views, "status", code)[code]
        wait_until(has_restarted, RESTART_S, "the restart of Envoy", poll_s=3)
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
    views.wait_for("status", lambda report: code not in report.codes)


def test_status_names_proxy_whose_relay_hangs(shop, views):
    code = "proxies_relay_silent"
    pod = list_proxies(shop)[0]
    pid = program_at(" relay ", pod["status"]["podIP"])
    assert pid, "the pod has no relay"

    with frozen(pid):
        text = wait_for_warnings(views, "status", code)[code]
    assert pod["metadata"]["name"] in text
    paste_fix(shop, text)
    views.wait_for("status", lambda report: code not in report.codes)


def test_fix_removes_deleted_namespace_from_exposure(shop, views):
    code = "exposure_namespace_deleted"
    shop.kubectl(shop.near, SERVING, "delete", "namespace", SERVING)
    wait_for_warnings(views, "page", code)
    paste_fix(shop, wait_for_warnings(views, "status", code)[code], "--yes")
    assert shop.list_exposures()["web"]["states"] == {shop.far: "ready"}
