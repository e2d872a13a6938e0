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


CUT = {"key": "backend.8080", "kind": "connection", "id": "a", "at": 100, "age_s": 5, "duration_s": 3}
CUT |= {"outcome": "failed", "stage": "between", "reason": "the connection was cut"}
CALLED_CUT = CUT | {"side": "calling", "datacenter": "eks", "downstream": "10.0.0.1", "response_bytes": 10}
SERVED_CUT = CUT | {"side": "serving", "datacenter": "aks", "upstream": "10.0.0.9", "response_bytes": 99}
OLDER_CUT = CALLED_CUT | {"id": "b", "age_s": 30}
JOINED = ("10.0.0.1", "10.0.0.9")
ONLY_CALLED = ("10.0.0.1", "")
ONLY_SERVED = ("", "10.0.0.9")


def join(calling, serving):
    """Return the requests in the pages of one calling and one serving proxy."""

    def parse(page, datacenter):
        return [record_reader.parse_page(json.loads(page[1]), datacenter=datacenter, pod="proxy", read_at=1000)]

    if calling == MISSING:
        return record_reader.join([], parse(serving, "eks"), unread={("aks", CUT["key"])}).requests
    return record_reader.join(parse(calling, "aks"), parse(serving, "eks")).requests


@pytest.mark.parametrize(
    ("calling", "serving", "listed"),
    [
        pytest.param(create_page(), [SERVED_CUT, SERVED_CUT | {"id": "b"}], [ONLY_SERVED] * 2, id="killed relay"),
        pytest.param(create_page(complete_s=1), [SERVED_CUT], [ONLY_SERVED], id="replaced pod"),
        pytest.param(MISSING, [SERVED_CUT, SERVED_CUT | {"id": "b"}], [ONLY_SERVED] * 2, id="unavailable pod"),
        pytest.param(create_page(CALLED_CUT), [SERVED_CUT], [JOINED], id="bytes lost between the proxies"),
        pytest.param(
            create_page(CALLED_CUT),
            [SERVED_CUT | {"id": "b", "response_bytes": 10}],
            [ONLY_CALLED, ONLY_SERVED],
            id="similar connections",
        ),
        pytest.param(
            create_page(CALLED_CUT | {"id": ""}), [SERVED_CUT | {"response_bytes": 10}], [JOINED], id="old caller"
        ),
        pytest.param(
            create_page(CALLED_CUT), [SERVED_CUT | {"id": "", "response_bytes": 10}], [JOINED], id="old server"
        ),
        pytest.param(create_page(OLDER_CUT | {"weight": 2}, complete_s=1), [SERVED_CUT], [ONLY_CALLED], id="sample"),
        pytest.param(
            create_page(OLDER_CUT | {"weight": 2}, complete_s=20),
            [SERVED_CUT],
            [ONLY_CALLED, ONLY_SERVED],
            id="earlier sample",
        ),
        pytest.param(create_page(), [SERVED_CUT | {"stage": "application"}], [], id="refused test"),
    ],
)
def test_each_cut_connection_counts_once(calling, serving, listed):
    assert [(each.caller, each.pod) for each in join(calling, create_page(*serving))] == listed


def test_connection_without_serving_entry_gets_no_stage():
    (found,) = join(create_page(CALLED_CUT | {"outcome": "abandoned", "stage": ""}), create_page())
    assert found.stage == ""
