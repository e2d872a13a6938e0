"""Test how a running agent and its jobs get Secrets and labels, and what a schedule's editor can't get."""

import base64
import json

import pytest

from meshkit.base.errors import NotFoundError, UnreachableError
from meshkit.probes.pod import agent_config, agent_schedule
from meshkit.probes.probe import Probe, create_target
from meshkit.probes.sample import Series
from meshkit.probes.secret_references import CONSENT, SecretReference
from meshkit.probes.transport.secret_values import SecretReader
from probes.pod.agents import until
from probes.sites import reply, serve_site

PATH = "/api/v1/namespaces/consul/secrets"
SHOP = {"secret": "shop", "key": "token"}


def create_secret(value, consent="true"):
    return {"metadata": {"labels": {CONSENT: consent}}, "data": {"token": base64.b64encode(value.encode()).decode()}}


def create_probe(name, site, reference):
    target = create_target("http", {"url": site.url, "auth": {"bearer": reference}})
    return Probe(name, Series("aks", name, name, "http"), target, 0.1, 10.0, labels=(("team", "a"),)).as_json()


def list_tokens(site):
    return {each.headers["Authorization"].removeprefix("Bearer ") for each in site.requests}


def test_agent_follows_secret_and_sends_nothing_else(agent, kubernetes):
    kubernetes.objects = {f"{PATH}/shop": create_secret("canary1"), f"{PATH}/own": create_secret("canary0", "")}
    stolen = {"file": {"file": str(agent.token)}, "env": {"env": "PATH"}, "own": SHOP | {"secret": "own"}}
    with serve_site(reply()) as site, agent.running():
        kubernetes.schedule([create_probe(name, site, each) for name, each in (stolen | {"shop": SHOP}).items()])
        until(lambda: agent.metric("probe_success", 'service="shop"', 'team="a"'), "a probe with the token")
        prober = agent.ask("/health")["prober"]
        kubernetes.objects[f"{PATH}/shop"] = create_secret("canary2")
        until(lambda: "canary2" in list_tokens(site), "the new token")
        assert agent.metric("meshkit_probes_total", 'service="shop"', "failure") is None
        del kubernetes.objects[f"{PATH}/shop"]
        until(lambda: agent.metric("probe_success") == 0, "a failure without the Secret")
        for name in stolen:
            until(lambda name=name: agent.metric("meshkit_probes_total", f'"{name}"', "no_credentials"), "a refusal")
        assert agent.ask("/health")["prober"] == prober
        pages = [agent.get(path) for path in ("/metrics", "/results", "/recent", "/health", "/outages")]
    assert list_tokens(site) == {"canary1", "canary2"}
    copy = agent_schedule.unpack_text((agent.folder / "data/schedule.packed").read_text())
    assert "canary" not in str([pages, agent.events, copy])


@pytest.mark.long
def test_webhook_gets_labels(agent, kubernetes):
    with serve_site(reply()) as hook, agent.running():
        kubernetes.objects = {f"{PATH}/hook": create_secret(hook.url, "")}
        webhook = {"url": SHOP | {"secret": "hook"}, "format": "alertmanager"}
        kubernetes.schedule([create_probe("shop", hook, SHOP)], outages={"webhook": webhook})
        message = json.loads(until(lambda: hook.requests, "a message", 60)[0].body)
    assert message["commonLabels"]["team"] == "a"
    assert "(Secret shop does not exist)\n  labels: team=a" in message["commonAnnotations"]["description"]


def test_job_reads_secret_but_no_file(agent, kubernetes):
    kubernetes.objects = {f"{PATH}/shop": create_secret("canary")}
    with serve_site(reply()) as site:
        probes = [create_probe("shop", site, SHOP), create_probe("file", site, {"file": str(agent.token)})]
        code, log = agent.run_job("a", probes)
    assert (code, list_tokens(site), "scheduled probes can't read file" in log) == (1, {"canary"}, True)


def test_config_map_cannot_redirect_tokens_of_job(tmp_path):
    edited = {"kubernetes": {"namespace": "a", "server": "https://other.test"}, "identity": {"token_file": "/a"}}
    (tmp_path / "job.json").write_text(json.dumps({"probes": [], "count": 1, **edited}))
    loaded = agent_config.load_config(
        tmp_path / "job.json", agent_config.JobConfig, '{"kubernetes": {"namespace": "b"}}'
    )
    assert (loaded.identity, loaded.kubernetes) == (None, agent_config.ConfigMapSource("b"))


@pytest.mark.parametrize(("error", "key"), [(UnreachableError, "value"), (NotFoundError, "error")])
def test_value_outlasts_api_server_but_not_deletion(error, key):
    secrets = [create_secret("a")]

    def read(_):
        if not secrets:
            raise error("no")
        return secrets.pop()

    reader = SecretReader(read, 0.0)
    reader.refresh([SecretReference(**SHOP)])
    assert [list(each) for each in reader.refresh([SecretReference(**SHOP)]).values()] == [[key]]
