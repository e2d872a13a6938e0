"""Test the step that writes ACLs and config entries, with the light chart."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from fakes.kube import Rollout
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Progress
from meshkit.base.model.changes import Change
from meshkit.mesh.consul import acl, config_entries
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.steps import datacenter_step, gateway_step, settings_step, trust_step

SERVERS = ("StatefulSet", "consul", "consul-server")
DENY = {"Name": "*", "Action": "deny"}


@pytest.fixture
def world() -> FakeFederation:
    """Return two clusters with Consul, whose primary has a leader."""
    made = FakeFederation()
    for step in (trust_step, gateway_step, datacenter_step):
        step.act(made.context())
    mesh_workloads.wait_until_ready(made.context(), "test", made.federation.primary, mesh_components.SERVERS)
    return made


def get_primary(world: FakeFederation) -> FakeConsul:
    return world.context().consul("aks")


def read_entry(world: FakeFederation, kind: str, name: str) -> dict[str, Any]:
    """Return a config entry from the primary without the fields that Consul adds."""
    (found,) = [e for e in get_primary(world).config_entries(kind) if e["Name"] == name]
    found = {key: value for key, value in found.items() if not key.endswith("Index")}
    for source in found.get("Sources") or ():
        del source["Type"], source["Precedence"]
    return found


def test_act_writes_everything_once(world: FakeFederation) -> None:
    lacking = [change.what for change in settings_step.plan(world.context())]
    assert lacking == [
        *(f"ACL policy {name}" for name in acl.POLICIES),
        *(f"ACL token {name}" for name in ("agent", "dns", "mesh-gateway", "probe", "replication")),
        "proxy-defaults with gateway mode local and keepalives",
        "service-defaults with the mesh gateways' connection limits",
        "default-deny intention",
    ]
    settings_step.act(world.context())
    assert settings_step.plan(world.context()) == ()
    assert read_entry(world, "proxy-defaults", "global")["MeshGateway"] == {"Mode": "local"}
    assert read_entry(world, "service-intentions", "*")["Sources"] == [DENY]


def test_changed_policy_is_updated(world: FakeFederation) -> None:
    settings_step.act(world.context())
    before = get_primary(world).policies()
    get_primary(world).write_policy("meshkit-agent", 'node_prefix "" { policy = "read" }', "older")
    assert settings_step.plan(world.context()) == (
        Change("update", "ACL policy meshkit-agent", "aks", "its rules have changed"),
    )
    settings_step.act(world.context())
    assert settings_step.plan(world.context()) == ()
    assert get_primary(world).policy_rules(acl.POLICIES) == acl.POLICIES
    assert get_primary(world).policies() == before


def test_plan_lists_everything_without_servers() -> None:
    changes = settings_step.plan(FakeFederation().context())
    assert [(c.action, c.datacenter) for c in changes] == [("create", "aks")] * 4


@pytest.mark.parametrize(
    "mode",
    [
        pytest.param({}, id="without a gateway mode"),
        pytest.param({"MeshGateway": {}}, id="with an empty gateway mode"),
        pytest.param({"MeshGateway": {"Mode": "remote"}}, id="with another gateway mode"),
    ],
)
def test_proxy_defaults_keep_other_fields(world: FakeFederation, mode: dict[str, Any]) -> None:
    theirs = {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}, "Meta": {"owner": "sre"}}
    get_primary(world).write_config_entry(theirs | mode)
    settings_step.act(world.context())
    added = {"MeshGateway": {"Mode": "local"}, "Config": config_entries.KEEPALIVE | {"protocol": "http"}}
    assert read_entry(world, "proxy-defaults", "global") == theirs | added


def test_concurrent_writes_are_not_lost(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = FakeConsul.write_config_entry
    theirs = {
        "proxy-defaults": {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
        "service-intentions": {
            "Kind": "service-intentions",
            "Name": "*",
            "Sources": [{"Name": "web", "Action": "allow"}],
        },
    }

    def overtaken(self: FakeConsul, written: dict[str, Any], **options: Any) -> bool:
        if first := theirs.pop(written["Kind"], None):
            plain(self, first)
        return plain(self, written, **options)

    monkeypatch.setattr(FakeConsul, "write_config_entry", overtaken)
    settings_step.act(world.context())
    assert read_entry(world, "proxy-defaults", "global")["Config"]["protocol"] == "http"
    assert {s["Name"]: s["Action"] for s in read_entry(world, "service-intentions", "*")["Sources"]} == {
        "web": "allow",
        "*": "deny",
    }


def test_correct_proxy_defaults_are_not_written(world: FakeFederation) -> None:
    settings_step.act(world.context())
    before = get_primary(world).config_entries("proxy-defaults")
    settings_step.act(world.context())
    assert get_primary(world).config_entries("proxy-defaults") == before


def test_default_deny_keeps_other_sources(world: FakeFederation) -> None:
    theirs = {"Name": "monitoring", "Action": "allow", "Description": "scrapes everything"}
    get_primary(world).write_config_entry({"Kind": "service-intentions", "Name": "*", "Sources": [theirs]})
    settings_step.act(world.context())
    assert read_entry(world, "service-intentions", "*")["Sources"] == [theirs, DENY]


def test_intention_that_allows_everything_is_replaced(world: FakeFederation) -> None:
    everything = {"Name": "*", "Action": "allow", "Description": "for now"}
    get_primary(world).write_config_entry({"Kind": "service-intentions", "Name": "*", "Sources": [everything]})
    settings_step.act(world.context())
    assert [s["Action"] for s in read_entry(world, "service-intentions", "*")["Sources"]] == ["deny"]


def test_changed_token_is_updated(world: FakeFederation) -> None:
    settings_step.act(world.context())
    held = world.state.secrets()
    assert held
    secret = held.tokens["agent"].reveal()
    consul = get_primary(world)
    before = consul.token(secret)
    assert before
    consul.write_token(secret, before["AccessorID"], {"Policies": []})
    assert [c.what for c in settings_step.plan(world.context())] == ["ACL token agent"]
    settings_step.act(world.context())
    after = consul.token(secret)
    assert after
    assert after["AccessorID"] == before["AccessorID"]
    assert [p["Name"] for p in after["Policies"]] == ["meshkit-agent"]


def test_missing_leader_is_an_error(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeConsul, "leader", lambda _: "")
    with pytest.raises(DeadlineError, match=r"^aks: timed out after 60 s: Consul servers have no leader yet$"):
        settings_step.act(world.context())


def test_state_directory_without_tokens_is_an_error(world: FakeFederation) -> None:
    context = world.context()
    consul = context.consul("aks")
    (world.state.path / "secrets.json").unlink()
    with pytest.raises(MeshkitError, match="contains no secrets") as raised:
        settings_step.write_acls(context, consul)
    assert raised.value.code == "state_unavailable"


@pytest.fixture
def installed() -> FakeFederation:
    """Return two clusters in which everything except Consul is installed."""
    made = FakeFederation()
    for step in (trust_step, gateway_step):
        step.act(made.context())
    return made


def use_rollout(installed: FakeFederation, rollout: Rollout) -> None:
    """Use this rollout for the primary's servers, and add an event and a log for their pod."""
    cluster = installed.clusters["aks"]
    plain = installed.wan.helms["aks"]._put

    def put(manifest: dict[str, Any], values: Any) -> None:
        plain(manifest, values)
        if manifest["kind"] == "StatefulSet":
            cluster.rollouts[SERVERS] = rollout

    installed.wan.helms["aks"]._put = put  # type: ignore[method-assign]
    cluster.pod_logs["consul-server-0", "server"] = "==> starting\n==> failed to load key\n"
    for number, (pod, message) in enumerate((("consul-server-0", "Back-off restarting"), ("other", "not ours"))):
        metadata = {"name": f"e{number}", "namespace": "consul"}
        about = {"kind": "Pod", "name": pod}
        cluster.put(
            {"kind": "Event", "metadata": metadata, "involvedObject": about, "reason": "BackOff", "message": message}
        )


def test_timeout_error_describes_pod(installed: FakeFederation) -> None:
    use_rollout(installed, Rollout(waits_for=lambda: "CrashLoopBackOff"))
    datacenter_step.act(installed.context())
    with pytest.raises(
        DeadlineError, match=r"^aks: timed out after 60 s: the Consul server did not respond$"
    ) as raised:
        settings_step.act(installed.context())
    assert raised.value.detail.splitlines() == [
        "pod consul-server-0: Pending",
        "  container server: CrashLoopBackOff",
        "  event BackOff: Back-off restarting",
        "  server | ==> starting",
        "  server | ==> failed to load key",
    ]
    assert raised.value.hint == "look for the cause: kubectl --context aks -n consul get pods,events"


def test_pod_that_cannot_start_ends_wait(installed: FakeFederation) -> None:
    use_rollout(installed, Rollout(image_missing=True))
    datacenter_step.act(installed.context())
    with pytest.raises(
        MeshkitError,
        match=r"^aks: pod consul-server-0: can't pull image docker.io/hashicorp/consul:2.1.1: ErrImageNeverPull$",
    ) as raised:
        settings_step.act(installed.context())
    assert installed.clock.slept_s < 15
    assert "event BackOff: Back-off restarting" in raised.value.detail
    assert raised.value.hint == "look for the cause: kubectl --context aks -n consul describe pod consul-server-0"


def test_wait_continues_after_unreachable_api_server(installed: FakeFederation) -> None:
    faults = installed.clusters["aks"].faults
    use_rollout(installed, Rollout(polls=30))
    installed.clock.at(installed.clock.slept_s + 2, lambda: setattr(faults, "unreachable", True))
    installed.clock.at(installed.clock.slept_s + 9, lambda: setattr(faults, "unreachable", False))
    datacenter_step.act(installed.context())
    settings_step.act(installed.context())
    assert Progress("settings", "can't connect to the API server", "aks") in installed.events
