"""Test that the record omits the agent's masqueraded test connections, and keeps those of users."""

import json
import time

import pytest

from meshkit.services.expose.pod import direct_tests, proxy_agent
from meshkit.services.expose.pod.agent_state import Applied
from meshkit.services.expose.pod.relay.relay_contract import Ending

KEY = "db.5432"
OTHER_KEY = "db.5433"
NODE = "192.0.2.1"
REFUSED = Ending(
    KEY, "calling", "eks", 0, 0.1, 0.1, NODE, "", 0, 0, "refused", was_open=False, is_ended_by_caller=False
)


@pytest.fixture(
    params=[("/request", {}), (direct_tests.PAGE, {"to": "import"}), (direct_tests.PAGE, {"to": "entrances"})]
)
def count_recorded(request, monkeypatch):
    """Yield a function that reports endings after a test. Each starts during the test, unless it has another time."""
    agent = proxy_agent.Agent()
    imports = [{"key": key, "name": "db", "protocol": "tcp", "peers": {}} for key in (KEY, OTHER_KEY)]
    agent.state.update_view(config={"imports": imports, "exports": [], "peers": {}}, slices=[])
    agent.state.set_applied(Applied(agent.state.get().view))
    times = []

    def connect(*_):
        times.append(time.time())
        return {}

    monkeypatch.setattr(proxy_agent, "send_request", connect)
    monkeypatch.setattr(direct_tests, "_run", connect)
    monkeypatch.setattr(proxy_agent.PageServer, "server_bind", lambda server: server.socket.bind(("127.0.0.1", 0)))
    path, query = request.param

    def count(changes):
        server.local_pages[path](query | {"key": KEY})
        for each in changes:
            agent.recorder.add_connection(REFUSED._replace(at=times[0])._replace(**each))
        return len(json.loads(b"".join(agent.recorder.create_page({}).parts))["requests"])

    with proxy_agent.PageServer(agent) as server:
        yield count


@pytest.mark.parametrize(
    ("changes", "recorded"),
    [
        pytest.param([{}], 0, id="the test"),
        pytest.param([{}, {}, {}], 2, id="users during the test"),
        pytest.param([{"at": 1.0}, {"at": 1e10}], 2, id="other times"),
        pytest.param([{"key": OTHER_KEY}], 1, id="another port"),
        pytest.param([{"request_bytes": 1}, {"response_bytes": 1}], 2, id="data"),
        pytest.param([{"side": "serving"}], 1, id="served"),
    ],
)
def test_record_omits_one_empty_connection_for_each_test(count_recorded, changes, recorded):
    assert count_recorded(changes) == recorded
