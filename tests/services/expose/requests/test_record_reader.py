"""Test how the reader joins the proxies' pages, and what it reports about those that it can't read."""

import json

import pytest

from fakes.backends import replace_backends
from fakes.proxies import FakeProxies
from meshkit import Fleet
from meshkit.base.errors import ForbiddenError
from meshkit.base.model.exposure import ExposedPort, Exposure, Place, Source
from meshkit.mesh.federation import runner
from meshkit.services.expose.requests import record_reader

EXPOSURE = Exposure(
    "backend", "shop", "backend", (Source("eks"),), (Place("aks", "web"),), (ExposedPort("", 8080, "http"),)
)
COMMON = {"key": "backend.8080", "id": "1", "at": 100, "age_s": 5, "duration_s": 3, "outcome": "abandoned", "wait_s": 3}
CALLED = COMMON | {"side": "calling", "datacenter": "eks", "downstream": "10.0.0.1", "delay_s": 2.9, "path": "/\x1b\n"}
SERVED = COMMON | {"side": "serving", "datacenter": "aks", "upstream": "10.0.0.9", "stage": "application"}
MISSING = (404, "")


def create_page(*entries, complete_s=60):
    return 200, json.dumps({"complete_s": complete_s, "requests": entries})


@pytest.fixture(scope="module")
def read(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        folder = tmp_path_factory.mktemp("state")
        patch.setenv("MESHKIT_STATE_DIR", str(folder))
        patch.setenv("KUBECONFIG", str(folder / "kubeconfig"))
        world = replace_backends(patch)
        runner.run(world.context())
        proxies = FakeProxies(world)
        Fleet().mesh().expose("eks/shop/backend", to="aks/web")
        proxies.put_pod("aks", "client-1", "10.0.0.1")
        proxies.put_pod("eks", "backend-7", "10.0.0.9")

        def read_pages(calling, serving):
            world.clusters["aks"].proxies = lambda *_: calling
            world.clusters["eks"].proxies = lambda *_: serving
            return record_reader.read(world.context(), [EXPOSURE], since_s=60)

        yield read_pages


def test_request_has_names_and_harmless_texts(read):
    found = read(create_page(CALLED, CALLED | {"key": "other.80", "at": 1}), create_page(SERVED)).requests[0]
    assert (found.key, found.caller, found.pod, found.path) == ("backend.8080", "client-1", "backend-7", "/%1B%0A")


def test_addresses_remain_without_the_permission_to_list_pods(read, monkeypatch):
    def refuse(_):
        raise ForbiddenError("can't list Pods")

    monkeypatch.setattr(record_reader, "_index_pods", refuse)
    found = read(create_page(CALLED), create_page(SERVED)).requests[0]
    assert (found.caller, found.pod) == ("10.0.0.1", "10.0.0.9")


@pytest.mark.parametrize(
    ("serving", "stage"),
    [
        (create_page(SERVED), "application"),
        (create_page(SERVED | {"outcome": "ok", "stage": "", "wait_s": 0.01}), "between"),
        (create_page(), "between"),
        (create_page(complete_s=6), ""),
        (MISSING, ""),
    ],
)
def test_hanging_request_gets_a_stage_only_with_evidence(read, serving, stage):
    assert read(create_page(CALLED), serving).requests[0].stage == stage


@pytest.mark.parametrize("calling", [MISSING, (200, "{}"), create_page(CALLED | {"weight": float("nan")})])
def test_released_or_damaged_proxy_is_unavailable(read, calling):
    record = read(calling, create_page(SERVED))
    assert {name.rpartition("/")[0] for name in record.unavailable} == {"aks/web"}
    assert [(each.caller, each.pod) for each in record.requests] == [("", "backend-7")]
