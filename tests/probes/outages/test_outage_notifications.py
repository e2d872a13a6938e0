"""Test which messages agents create, and how they send them."""

import base64
import itertools
import json
from dataclasses import dataclass, field, replace

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.agent_config import ConfigMapSource
from meshkit.probes.pod.job_command import append_results
from meshkit.probes.pod.live_results import Job
from meshkit.probes.pod.outages import outage_notifications
from meshkit.probes.pod.outages.outage_notifications import Receiver, RejectedError, Sender
from meshkit.probes.pod.outages.outage_storage import check_line
from meshkit.probes.pod.result_store import read_results
from probes import responders
from probes.outages.simulation import START, WEBHOOK, Fault, Simulation, layers, target
from probes.pod import tls
from probes.pod.agents import Agent, probe, until
from probes.pod.servers import Fake, FakeKubernetes, serving

PAIR = layers("aks", "eks")
BOTH = ["Outage: aks → eks (network)", "Resolved: aks → eks (network)"]
MESSAGE = Sender("aks", "", "").create_test(START)
SLOW = Fault(100, 600, reason="ok", result={"latency_s": 0.3})


@dataclass
class FakeReceiver(Fake):
    """A webhook that stores each path, login and body."""

    received: list = field(default_factory=list)

    def reply(self, _method, path, headers, body):
        self.received.append((path, headers.get("Authorization"), json.loads(body)))
        return 200, b"ok"


@pytest.fixture
def hook(tmp_path):
    fake = FakeReceiver()
    with serving(fake, tmp_path):
        yield fake


def create_secret(url, *, has_ca=True):
    values = {"url": url} | ({"ca.crt": tls.ca()} if has_ca else {})
    return {"data": {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}}


def test_outage_has_two_messages_with_its_text_and_a_command():
    run = Simulation(PAIR, Fault(60, 120)).run(90)
    (first,) = run.messages
    assert "ongoing)  aks → eks  network: connections to the gateway on TCP 443 timed out" in first.lines[0]
    assert first.command.endswith("; meshkit trace aks/mesh-probe-aks eks/mesh-probe-eks --federation mesh")

    assert run.run(1000).titles == BOTH
    alerts = [each.as_alertmanager()["alerts"][0] for each in run.messages]
    assert [each["status"] for each in alerts] == ["firing", "resolved"]
    assert len({(each["fingerprint"], each["startsAt"]) for each in alerts}) == 1
    assert run.ledgers["aks"].ongoing.records.episodes == []


@pytest.mark.parametrize("period_s", [40, 90, 280])
def test_flapping_path_sends_one_message(period_s):
    run = Simulation(PAIR, *(Fault(at, at + 20) for at in range(60, 1300, period_s)))
    assert run.run(1300).titles == BOTH[:1]
    assert run.run(1900).titles == BOTH


def test_open_alert_hides_no_other_fault():
    run = Simulation([*PAIR, target("web")], Fault(30, names=(": rpc",)), Fault(100, names=("web",)), Fault(200))
    assert run.run(260).titles == ["Outage: aks → eks (rpc)", "Outage: aks → web (network)", BOTH[0]]


def test_alert_that_stays_open_for_one_target_hides_no_new_outage_of_another():
    faults = Fault(20, 50), Fault(50, names=("db",)), Fault(600)
    run = Simulation([target("web"), target("db")], *faults).run(660)
    assert run.titles == ["Outage: aks → db, web (network)", "Outage: aks → web (network)"]


@pytest.mark.parametrize(("probes", "name"), [([target("web")], "web"), (PAIR, "mesh-probe-eks: mesh")])
def test_slow_path_that_begins_to_fail_sends_another_message(probes, name):
    failing = Fault(200, 600, names=(name,), reason="timeout_processing", hits=itertools.cycle((1, 0, 0)).__next__)
    run = Simulation(probes, failing, SLOW).run(590)
    assert [each.labels["kind"] for each in run.messages] == ["slow", "loss"]
    assert "probes failed" in run.messages[1].lines[0]
    assert [bool(each.ended) for each in run.run(2000).messages] == [False, False, True, True]


def test_removed_webhook_gets_last_message():
    run = Simulation(PAIR, Fault(20)).run(60)
    run.webhook = None
    assert run.run(70).titles == [BOTH[0], "Closed without recovery: aks → eks (network)"]


@pytest.mark.parametrize(
    ("failures", "expected"),
    [((0, 1, 0), []), ((0, 20, 0, 20, 0, 0), ["Outage", "Resolved"]), ((6, 20, 20), ["Warning", "Outage"])],
)
def test_cron_job_sends_messages(failures, expected):
    entry = target("web")
    run = Simulation([entry])
    run.set_schedule([])
    item = {}
    for failed in failures:
        window = Summary(entry.series, START + run.now, 20, {"ok": 20 - failed, "refused": failed})
        item = append_results(item, "job", ConfigMapSource("consul"), [window])
        run.ledgers["aks"].recorder.set_schedule({}, [Job([entry.as_json()], 900, item, START)])
        run.run(run.now + 900)
    assert [title.partition(":")[0] for title in run.titles] == expected


def test_warning_hides_no_failure_and_is_not_resolved_by_it():
    assert Simulation(PAIR, Fault(200), SLOW).run(900).titles == ["Warning: aks → eks (network)", BOTH[0]]


def test_warnings_can_be_turned_off():
    run = Simulation(PAIR, SLOW, webhook=replace(WEBHOOK, warnings=False)).run(260)
    assert (len(run.outages), run.messages) == (1, [])


def test_queue_is_limited(monkeypatch):
    monkeypatch.setattr(outage_notifications, "MAX_WAITING", 2)
    run = Simulation([target("web")], Fault(20, 50), Fault(500, 530)).run(900)
    assert (len(run.messages), run.ledgers["aks"].notifier.dropped_at > 0) == (2, True)


def test_text_from_target_is_no_markup():
    detail = "``` <!channel> <https://evil.example|click> \x1b[2J"
    run = Simulation([target("web")], Fault(20, reason="http_body", result={"detail": detail})).run(60)
    body = run.messages[0].as_slack()
    assert "&lt;!channel&gt;" in body["text"]
    assert ("<" in json.dumps(body), "\x1b" in body["text"], body["text"].count("```")) == (False, False, 2)
    assert {block["text"]["type"] for block in body["blocks"]} == {"plain_text"}


def test_login_in_url_becomes_header(hook):
    Receiver.parse(WEBHOOK, create_secret(hook.url.replace("//", "//a:b%40c@") + "?q=1\n")).send(MESSAGE)
    assert hook.received == [("/?q=1", f"Basic {base64.b64encode(b'a:b@c').decode()}", MESSAGE.as_slack())]


@pytest.mark.parametrize(("status", "is_final"), [(302, False), (400, True), (404, False), (429, False), (503, False)])
def test_only_rejected_content_is_given_up(hook, status, is_final):
    hook.fault = lambda _, path: (status, path.encode())
    with pytest.raises(MeshkitError, match=str(status)) as caught:
        Receiver.parse(WEBHOOK, create_secret(f"{hook.url}/canary")).send(MESSAGE)
    assert (isinstance(caught.value, RejectedError), "canary" in caught.value.text) == (is_final, False)


@pytest.mark.parametrize(
    "url",
    [
        "canary",
        "ftp://localhost/canary",
        "http://localhost:canary/",
        "http://[canary",
        "http://localhost/a canary",
        "http://localhost:{echo}/canary",
        "https://localhost:{echo}/canary",
        "https://localhost:{hook}/canary",
    ],
)
def test_errors_contain_no_part_of_url(hook, url):
    with responders.tcp(lambda connection: connection.sendall(connection.recv(4096))) as echo:
        secret = create_secret(url.format(echo=echo, hook=hook.port), has_ca=False)
        with pytest.raises(MeshkitError) as caught:
            Receiver.parse(WEBHOOK, secret).send(MESSAGE)
    assert ("canary" in caught.value.text, "localhost" in caught.value.text) == (False, False)


@pytest.mark.long
def test_message_and_outage_outlast_killed_agent_and_failing_receiver(hook, tmp_path):
    kubernetes = FakeKubernetes()
    secret = "/api/v1/namespaces/consul/secrets/hook"
    kubernetes.objects[secret] = create_secret(f"{hook.url}/canary")
    hook.fault = lambda _, path: (503, b"") if path == "/canary" else None
    webhook = {"url": {"secret": "hook", "key": "url"}, "format": "alertmanager"}
    with serving(kubernetes, tmp_path), responders.tcp(lambda connection: connection.recv(1)) as port:
        kubernetes.schedule([probe("open", port) | {"expect": ["refused"]}], outages={"webhook": webhook})
        agent = Agent(tmp_path, kubernetes)
        with agent.running():
            until(lambda: "503" in agent.ask("/health")["webhook"].get("error", ""), "a failed message")
            until(lambda: read_waiting(kubernetes), "a stored message")
            before = agent.ask("/outages")
            assert "canary" not in json.dumps([agent.events, before, agent.ask("/health")])
        kubernetes.objects[secret] = create_secret(f"{hook.url}/new")
        with agent.running():
            until(lambda: not read_waiting(kubernetes), "a sent message")
            after = agent.ask("/outages")

    assert [(path, body["status"]) for path, _, body in hook.received] == [("/new", "firing")]
    assert [line["begin"] for line in after["records"]] == [line["begin"] for line in before["records"]]


def read_waiting(kubernetes):
    return read_results(kubernetes.maps["mesh-probe-results-ongoing-0"], check_line).summaries[0]["notifier"]["waiting"]


@pytest.mark.parametrize(("form", "teams"), [("alertmanager", ["billing", "shop"]), ("slack", ["billing"])])
def test_each_team_gets_its_own_alert(form, teams):
    entries = [replace(target(name), labels=(("team", name),)) for name in ("billing", "shop")]
    run = Simulation(entries, Fault(20, 100), Fault(20, 900, names=("shop",)))
    run.webhook = replace(WEBHOOK, format=form)
    assert sorted(each.labels["team"] for each in run.run(90).messages) == teams
    assert [each.labels["team"] for each in run.run(800).messages if each.ended] == teams[:-1]
    assert sorted(each.labels["team"] for each in run.run(1500).messages if each.ended) == teams
