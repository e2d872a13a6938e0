"""Run the commands for proxies while another team's namespace, ``old``, is deleted or broken."""

import re
from pathlib import Path
from unittest.mock import Mock

import pytest

from fakes.proxies import FakeProxies
from fakes.workloads import Rollout
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.kubernetes import secret_text
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.services.expose import proxy_updates
from meshkit.services.expose.pod.proxy_names import PROXY, RULES

EXPOSE = "expose eks/shop/backend aks/shop/backend --to aks/web"
EXPOSE_OLD = "expose eks/old/api --to aks"
OLD = Ref("Namespace", "old")
WRITES = ("create", "apply", "patch", "delete")


@pytest.fixture
def fake(world, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    runner.run(world.context())
    return FakeProxies(world)


@pytest.fixture
def run(meshkit, world, fake):
    def call(line, code=0):
        result = meshkit(*line.split())
        assert result.code == code, f"{line}\n{result.out}{result.err}"
        return result

    for cluster in world.clusters.values():
        cluster.put({"kind": "Namespace", "metadata": {"name": "old"}})
    fake.put_service("eks", "old", "api")
    call(EXPOSE_OLD)
    return call


def delete(cluster):
    cluster.delete(OLD)
    while cluster.get(OLD):
        pass


def terminate(cluster):
    cluster.terminate("old")
    for kind, name in (("Deployment", PROXY), ("Secret", PROXY), ("ConfigMap", RULES), ("Service", "api")):
        cluster.remove(Ref(kind, name, "old"))


def refuse(cluster, methods=WRITES, kind=ForbiddenError):
    """Fail requests in the namespace, as an admission webhook or a quota does."""

    def guard(method):
        def call(item, *arguments, **options):
            if item == OLD and "get" in methods:
                raise kind("denied by the team's policy")
            if (item.namespace if isinstance(item, Ref) else item["metadata"].get("namespace")) == "old":
                raise kind("denied by the team's policy")
            return method(item, *arguments, **options)

        return call

    cluster.remove(Ref("NetworkPolicy", PROXY, "old"))  # so that a write is needed
    for name in methods:
        setattr(cluster, name, guard(getattr(cluster, name)))


def admit(cluster):
    for name in WRITES:
        delattr(cluster, name)


def hang(cluster):
    refuse(cluster, kind=UnreachableError)


def hide(cluster):
    refuse(cluster, ("get", *WRITES))


def stop_proxies(cluster):
    cluster.rollouts["Deployment", "old", PROXY] = Rollout(image_missing=True)
    deployment = cluster.find(Ref("Deployment", PROXY, "old"))
    cluster.remove(Ref("Deployment", PROXY, "old"))
    cluster.put(deployment | {"status": {}})


def delete_service(cluster):
    cluster.remove(Ref("Service", "api", "old"))


def replace_service(cluster):
    cluster.put({"kind": "Service", "metadata": {"name": "api", "namespace": "old"}, "spec": {"ports": [{"port": 1}]}})


def damage_rules(cluster):
    cluster.put({"kind": "ConfigMap", "metadata": {"name": RULES, "namespace": "old"}, "data": {}})


def apply(world, fault):
    for cluster in world.clusters.values():
        fault(cluster)


def find_removal(result):
    (command,) = re.findall(r"meshkit (expose delete .*)", result.err)
    return f"{command} --yes"


@pytest.mark.parametrize(
    "fault", [delete, terminate, refuse, hang, hide, stop_proxies, delete_service, replace_service, damage_rules]
)
def test_commands_for_other_exposure_succeed(run, world, fake, fault):
    apply(world, fault)
    for line in (EXPOSE, "expose proxies aks/web --set workers=2", "expose verify backend", "drain eks backend"):
        run(line)
    assert fake.read("aks", "web", RULES)["drained"] == {"backend": ["eks"]}
    for line in ("undrain eks backend", "shift backend aks=1", "traffic backend", "expose delete backend --yes"):
        run(line)
    assert world.clusters["aks"].find(Ref("Deployment", PROXY, "web")) is None
    assert (world.clusters["aks"].find(OLD) is None) == (fault is delete)


@pytest.mark.parametrize("fault", [delete, terminate])
def test_commands_for_federation_leave_namespace_deleted(run, world, fault):
    run(EXPOSE)
    Path("mesh.yaml").write_text(run("init").out)
    run("backup mesh.backup")
    apply(world, fault)
    for line in ("federate -f mesh.yaml", "restore mesh.backup --yes", "drain eks", "undrain eks"):
        assert find_removal(run(line)) == "expose delete old/api --yes"
    assert "got answers in aks/web" in run("expose verify", 1).err
    assert "eks (broken)" in run("expose list").out
    for line in ("rotate tokens ca", "upgrade --consul-version 2.1.2 --yes", "leave eks --yes", "destroy --yes"):
        run(line)
    assert {each.find(OLD) is None for each in world.clusters.values()} == {fault is delete}


@pytest.mark.parametrize("names", [["aks"], ["eks"], ["aks", "eks"]])
def test_pasted_hint_ends_warning_and_keeps_other_callers(run, world, names):
    run(f"{EXPOSE_OLD} --to aks/web")
    for name in names:
        delete(world.clusters[name])
    run(EXPOSE_OLD, 2)

    run(find_removal(run(EXPOSE)))

    assert "warning" not in run(EXPOSE).err
    assert bool(world.clusters["aks"].find(Ref("Service", "api", "web"))) == ("eks" not in names)


def test_recreated_namespace_gets_its_proxies(run, world):
    delete(world.clusters["aks"])
    run("federate")
    assert "create namespace old" in run("expose eks/old/api", 2).err
    world.clusters["aks"].put({"kind": "Namespace", "metadata": {"name": "old"}})
    run("federate")
    assert "pods in aks/old can call" in run("expose verify").out


@pytest.mark.parametrize("fault", [delete, terminate, stop_proxies])
def test_broken_caller_blocks_no_new_caller(run, world, fault):
    fault(world.clusters["aks"])
    result = run("expose eks/old/api --to aks/web")
    assert re.findall(r"pods in (\S+)", result.out) == ["aks/web"]
    assert "warning" in result.err
    run(EXPOSE_OLD, 1 if fault is stop_proxies else 2)
    assert "aks/web" in run("expose verify", 1).err


@pytest.mark.parametrize("fault", [refuse, stop_proxies, replace_service])
def test_federate_finishes_other_namespaces_before_it_fails(run, world, fault):
    run(EXPOSE)
    Path("mesh.yaml").write_text(run("init").out)
    fault(world.clusters["aks"])
    lost = (Ref("Service", "backend", "web"), Ref("ConfigMap", RULES, "web"))
    for ref in lost:
        world.clusters["aks"].remove(ref)

    said = run("federate -f mesh.yaml", 1).err

    assert "up to date, except in aks/old" in said
    assert "error: aks/old: " in said
    assert all(map(world.clusters["aks"].find, lost))


def test_entry_without_service_only_warns_but_wrong_entry_is_refused(run, world):
    text = run("init").out
    Path("mesh.yaml").write_text(text.replace("8080", "8081"))
    assert "has no TCP port 8081" in run("federate -f mesh.yaml", 2).err
    Path("mesh.yaml").write_text(text)
    delete_service(world.clusters["eks"])
    run(find_removal(run("federate -f mesh.yaml")))
    assert world.state.identity().federation.exposures == ()


def test_rotation_ends_without_refusing_namespace_and_federate_repairs_it(run, world):
    def has_valid_token(namespace):
        secret = world.clusters["aks"].find(Ref("Secret", PROXY, namespace))
        return secret_text(secret, "token") in world.wan.store("aks").tokens

    run(EXPOSE)
    refuse(world.clusters["aks"])
    assert "run: meshkit federate" in run("rotate tokens ca", 1).err
    assert has_valid_token("web")
    assert not has_valid_token("old")
    admit(world.clusters["aks"])
    run("federate")
    assert has_valid_token("old")


def test_drain_reaches_other_callers_but_fails_if_one_keeps_old_rules(run, world, fake):
    run(f"{EXPOSE} --to aks/old")
    refuse(world.clusters["aks"])
    for _ in range(2):
        assert "error: aks/old: denied" in run("drain eks backend", 1).err
    assert fake.read("aks", "web", RULES)["drained"] == {"backend": ["eks"]}


def test_exposure_without_ready_proxies_blocks_no_drain(run, world):
    run(EXPOSE)
    assert "last healthy datacenter of api" in run("drain eks", 1).err
    stop_proxies(world.clusters["eks"])
    run("drain eks")


@pytest.mark.parametrize(
    ("line", "code"), [("expose delete api --yes", 1), ("leave eks --yes", 0), ("destroy --yes", 1)]
)
def test_refused_removal_can_be_finished_later(run, world, line, code):
    refuse(world.clusters["aks"])
    assert "aks/old: " in run(line, code).err
    admit(world.clusters["aks"])
    run(line if code else "federate")
    assert world.clusters["aks"].find(Ref("Deployment", PROXY, "old")) is None


def test_recover_creates_only_namespaces_of_used_exposures_in_new_cluster(run, world, monkeypatch):
    run(EXPOSE)
    run("backup mesh.backup")
    apply(world, delete)
    lost = world.clusters["aks"]
    lost.faults.unreachable = True
    world.add_cluster("aks")
    world.clusters["aks"].proxies = lost.proxies

    def open_clusters(datacenters):
        return {dc.name: lost if dc.context == "aks" else world.clusters[dc.name] for dc in datacenters}

    monkeypatch.setattr(clients, "open_unasked", lambda _: lost)
    monkeypatch.setattr(clients, "open_clusters", open_clusters)

    said = run("recover aks --context new-aks --backup mesh.backup --yes").err

    assert sorted(re.findall(r"created namespace (\w+) for", said)) == ["shop", "web"]
    assert world.clusters["aks"].find(Ref("Deployment", PROXY, "web"))
    assert not any(each.find(OLD) for each in world.clusters.values())


def test_expose_compares_the_unchanged_proxies_of_another_namespace_once(run, monkeypatch):
    compare = Mock(wraps=proxy_updates.compare)
    monkeypatch.setattr(proxy_updates, "compare", compare)
    run(EXPOSE)
    places = [str(call.args[2]) for call in compare.call_args_list]
    assert [places.count(each) for each in ("aks/old", "eks/old")] == [1, 1]
