"""Test the HTTP requests that a proxy sends to its own namespace, which need no gateway."""

from contextlib import closing
from datetime import timedelta

import pytest
from datapath import records
from datapath.http2_wire import OK, Http2Server, head, open_session
from datapath.http_cases import MEGABYTE
from datapath.http_wire import summarize
from datapath.mesh import CALLER, Mesh
from datapath.web_pods import get, run_pods


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), servers=()) as made:
        yield made


def test_request_is_recorded_on_both_sides(mesh):
    with run_pods(1) as (pod,):
        assert records.call(mesh.expose("web", "http", aks=pod.port)) == "ok"
    (found,) = records.wait_for_requests(mesh, "web", 1)
    assert (found.source, found.destination, found.serving_proxy) == ("aks", "aks", "proxy-aks")
    assert not found.destination_gateway


def test_http2_carries_large_bodies(mesh):
    body = MEGABYTE * 5

    def echo(session, number):
        session.finish(number)
        session.send(number, OK, bytes(session.streams[number].body))

    with closing(Http2Server()) as server, open_session(mesh.expose("two", "http2", aks=server.port)) as session:
        server.script = echo
        session.send(1, head("PUT"), body)
        assert session.finish(1) == {"blocks": [list(OK)], "body": summarize(body), "end": "whole"}


def test_expired_certificate_stops_no_request(mesh):
    mesh.caller.tell(leaf=mesh.authority.issue(CALLER, timedelta(minutes=-1)))
    with run_pods(1) as (pod,):
        assert get(mesh.expose("expired", "http", aks=pod.port)) == (200, pod.name)
