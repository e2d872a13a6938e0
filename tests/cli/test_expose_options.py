"""Test the options of exposures, the settings of proxies, shared names and the isolation test, with fake clusters."""

import json
import time
from dataclasses import replace
from functools import partial

import pytest
import yaml

from fakes import saved_federations
from fakes.federation import dump_for_release
from fakes.proxies import FakeProxies
from fakes.releases import edit
from meshkit.base.errors import ForbiddenError
from meshkit.base.files import formats
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.state_files import FederationIdentity
from meshkit.services.expose.pod.proxy_names import ALIVE_PORT, MEMORY_VARIABLE, MESH_PORT, PROXY, RULES
from released import COMMITS, extract

EXPOSE = "expose eks/shop/backend aks/shop/backend --to aks/web"
OPTIONS = "--allow-range 10.1.0.0/16 --survive-outage 10s --overflow-on 503 --overflow-on 429"
READ_STATES = """
import sys
from meshkit.federation.state.state_files import FederationIdentity
from meshkit.formats import NewerVersionError
for text in sys.argv[1:]:
    try:
        print(len(FederationIdentity.parse(text.encode()).federation.exposures))
    except NewerVersionError:
        print("refused")
"""


@pytest.fixture
def fake(world):
    saved_federations.federate(world)
    return FakeProxies(world)


@pytest.fixture
def run(meshkit, fake):
    del fake

    def call(line, code=0):
        result = meshkit(*line.split())
        assert result.code == code, result.err
        return result

    return call


def list_exposures(run):
    return {each["name"]: each for each in json.loads(run("expose list -o json").out)}


def find(world, kind, name=PROXY, namespace="web"):
    return world.clusters["aks"].find(Ref(kind, name, namespace))


def read_containers(world):
    pod = find(world, "Deployment")["spec"]["template"]["spec"]
    return {each["name"]: each for each in (*pod["initContainers"], *pod["containers"])}


def test_options_reach_proxies_stay_and_can_be_removed(run, world, fake):
    run(EXPOSE)
    plain = fake.read("aks", "web"), find(world, "NetworkPolicy")["spec"]
    run(f"{EXPOSE} {OPTIONS}")
    run(EXPOSE)
    port = fake.read("aks", "web")["imports"][0]
    assert (port["outage_s"], port["overflow"]) == (10, [429, 503])
    rule = {"from": [{"ipBlock": {"cidr": "10.1.0.0/16"}}], "ports": [{"port": port["listen"]}]}
    assert rule in find(world, "NetworkPolicy")["spec"]["ingress"]
    listed = list_exposures(run)["backend"]
    assert listed["allow_ranges"] == ["10.1.0.0/16"]
    assert (listed["survive_outage_s"], listed["overflow_on"]) == (10, [429, 503])
    assert "confirmation required" in run(f"{EXPOSE} --allow-range 10.2.0.0/16", 2).err
    run(f"{EXPOSE} --allow-range none --survive-outage default --overflow-on none")
    assert (fake.read("aks", "web"), find(world, "NetworkPolicy")["spec"]) == plain


def read_switch(fake, key):
    """Return the values of a switch in the calling and in the serving proxies."""
    return {fake.read("aks", "web")["imports"][0].get(key), fake.read("eks", "shop")["exports"][0].get(key)}


def test_avoidance_stays_off_until_it_is_turned_on(run, fake):
    run(f"{EXPOSE} --no-avoid-failing-pods")
    run(EXPOSE)
    assert read_switch(fake, "keeps_failing_pods") == {True}
    assert not list_exposures(run)["backend"]["avoid_failing_pods"]
    run(f"{EXPOSE} --avoid-failing-pods")
    assert read_switch(fake, "keeps_failing_pods") == {None}


@pytest.mark.parametrize("line", ["expose aks/shop/backend", "federate -f {}"])
def test_affinity_follows_service_of_any_cluster(run, fake, tmp_path, line):
    run(EXPOSE)
    file = tmp_path / "mesh.yaml"
    file.write_text(run("init").out)
    for value, expected in (("ClientIP", True), ("None", None)):
        fake.put_service("eks", "shop", "backend", sessionAffinity=value)
        run(line.format(file))
        assert read_switch(fake, "affinity") == {expected}
        assert list_exposures(run)["backend"]["session_affinity"] == bool(expected)


def test_previous_release_refuses_only_used_features(run, world, fake, tmp_path_factory):
    release = extract(COMMITS[2], tmp_path_factory.mktemp("release"))
    fake.put_service("eks", "web", "other")
    states = []
    for line in (
        f"{EXPOSE} --allow-range 10.1.0.0/16",
        f"{EXPOSE} --allow-range none --survive-outage 10s",
        f"{EXPOSE} --survive-outage default --overflow-on 503",
        f"{EXPOSE} --overflow-on none --proxy-setting workers=2",
        f"{EXPOSE} --proxy-setting workers=default",
        "expose eks/web/other --to eks/shop --as backend-mesh",
        "expose eks/shop/backend --to aks/shop --as backend-mesh",
    ):
        run(line)
        states.append(dump_for_release(world.state))
    assert release.python(READ_STATES, *states).split() == [*["refused"] * 4, "1", "2", "refused"]


def test_unknown_setting_in_state_is_refused(run, world):
    run("expose proxies aks/web --set workers=2")
    stored = json.loads(world.state.identity().dump())
    stored["proxies"][0]["later"] = 1
    with pytest.raises(formats.NewerVersionError):
        FederationIdentity.parse(json.dumps(stored).encode())


def test_bad_input_changes_nothing(run, world):
    run(EXPOSE)
    before = world.state.identity()
    cases = {
        f"{EXPOSE} --allow-range 10.1.2.3": "use --allow-range 10.1.2.3/32",
        f"{EXPOSE} --allow-range 10.1.2.3/16": "use --allow-range 10.1.0.0/16",
        f"{EXPOSE} --allow-range none --allow-range 10.0.0.0/8": "invalid CIDR 'none'",
        f"{EXPOSE} --survive-outage 10": "invalid duration",
        f"{EXPOSE} --survive-outage 2m": "out of range",
        f"{EXPOSE} --overflow-on 200": "from 400 to 599",
        f"{EXPOSE} --overflow-on 503 --protocol tcp": "can't overflow on a TCP port",
        f"{EXPOSE} --proxy-setting replica=3": "did you mean replicas?",
        "expose proxies aks/web --set replicas=1.5": "from 1 to 100",
        "expose proxies aks/web --set memoryLimit=512m": "from 128Mi to 256Gi",
        "expose proxies aks/web --set window=1Ki": "from 64Ki to 64Mi",
        "expose proxies aks/web --set cpu=2 --set cpuLimit=1": "cpu=2 is more than cpuLimit=1",
        "expose proxies aks/web --set accessLog=on": "use one of: off, errors, all",
        "expose proxies aks/web --set recordPaths=none": "use on or off",
        "expose proxies aks/web --set otlpCollector=https://otel:4317": "without TLS",
        "expose proxies aks/web --set otlpCollector=otel:65536": "expected HOST:PORT",
        "expose proxies aks/web --set otlpCollector=otel:4318": "otlpCollector=otel:4317",
        "expose proxies aks --set workers=2": "expected CLUSTER/NAMESPACE",
        "expose proxies gke/web --set workers=2": "has no datacenter gke",
        "expose proxies --set workers=2": "expected a namespace",
    }
    for line, error in cases.items():
        assert error in run(line, 2).err, line
    assert world.state.identity() == before


def test_empty_values_are_refused(run, meshkit, world):
    run(EXPOSE)
    before = world.state.identity()
    single = ("--survive-outage", "--as", "--host", "--jwt-issuer", "--jwt-keys")
    repeatable = ("--to", "--protocol", "--allow-namespace", "--allow-range", "--overflow-on", "--jwt-audience")
    for option in (*single, *repeatable, "--proxy-setting"):
        result = meshkit(*EXPOSE.split(), option, "")
        assert (result.code, f"{option}: the value is empty" in result.err) == (2, True), option
    for option in ("--from", "--to"):
        assert meshkit("expose", "delete", "backend", option, "", "--yes").code == 2, option
    assert world.state.identity() == before


def test_options_without_second_cluster_get_note(run):
    said = run(f"expose eks/shop/backend --to aks/web {OPTIONS}").err
    assert "--overflow-on has no effect while only eks serves backend" in said
    assert "--survive-outage has no effect" in said


def test_settings_before_first_exposure_apply_to_pods(run, world, fake):
    settings = "replicas=3 workers=4 cpuLimit=1.5 memoryLimit=2048Mi connections=10 window=1Mi"
    assert "has no proxies yet" in run(f"expose proxies aks/web --set {' --set '.join(settings.split())}").err
    run(EXPOSE)
    containers = read_containers(world)
    limits = {name: each["resources"]["limits"]["cpu"] for name, each in containers.items()}
    assert limits == {"init": "500m", "proxy": "1500m", "relay": "1500m", "control": "500m"}
    assert containers["proxy"]["args"][:2] == ["--concurrency", "4"]
    for name in ("init", "relay"):
        assert {"name": MEMORY_VARIABLE, "value": str(2 << 30)} in containers[name]["env"]
    assert find(world, "Deployment")["spec"]["replicas"] == 3
    assert fake.read("aks", "web")["limits"] == {"connections": 10, "memory_bytes": 2 << 30, "window_bytes": 1 << 20}
    assert fake.read("eks", "shop")["limits"]["connections"] == 3000
    assert list_exposures(run)["backend"]["proxies"]["aks/web"]["memoryLimit"] == "2Gi"
    assert "replicas=3 workers=4" in run("expose proxies").out
    run("expose proxies aks/web --set cpuLimit=default")
    assert [each for each in read_containers(world).values() if "cpu" in each["resources"]["limits"]] == []


def test_settings_need_an_existing_namespace_and_appear_in_the_dry_run(run):
    assert "namespace wbe does not exist" in run("expose proxies aks/wbe --set connections=5", 2).err
    assert "would store connections=5 for aks/web" in run("expose proxies aks/web --set connections=5 --dry-run").err


def test_scaled_deployment_keeps_replicas_without_setting(run, world):
    run(EXPOSE)
    world.clusters["aks"].patch(Ref("Deployment", PROXY, "web"), {"spec": {"replicas": 5}})
    for setting, expected in (("workers=2", 5), ("replicas=3", 3), ("replicas=default", 2)):
        run(f"expose proxies aks/web --set {setting}")
        assert find(world, "Deployment")["spec"]["replicas"] == expected


def test_mesh_yaml_and_render_contain_options_and_settings(run, world, tmp_path):
    run(f"{EXPOSE} {OPTIONS} --proxy-setting cpuLimit=1")
    file = tmp_path / "mesh.yaml"
    file.write_text(run("init").out)
    before = world.state.identity().federation
    run("expose delete backend --yes")
    run("expose proxies aks/web --set cpuLimit=default --set workers=3")
    rendered = [each for each in yaml.safe_load_all(run(f"render -f {file}").out) if each and "kind" in each]
    pods = [each["spec"]["template"]["spec"] for each in rendered if each["kind"] == "Deployment"]
    assert [each["containers"][0]["resources"]["limits"]["cpu"] for each in pods] == ["1"] * 3
    run(f"federate -f {file}")
    run("federate")
    after = world.state.identity().federation
    assert tuple(replace(each, from_file=()) for each in after.exposures) == before.exposures
    assert after.proxies == before.proxies
    file.write_text(file.read_text().replace("cpuLimit", "cpuLimits"))
    assert "did you mean cpuLimit?" in run(f"federate -f {file}", 2).err


def test_thousands_of_proxy_entries_take_linear_time(run, tmp_path):
    content = yaml.safe_load(run("init").out)
    content["proxies"] = {f"aks/team-{number}": {"workers": 2} for number in range(3000)} | {"aks/last": {"cpus": 1}}
    (tmp_path / "mesh.yaml").write_text(json.dumps(content))
    began = time.process_time()
    assert "the entry 'aks/last'" in run(f"federate -f {tmp_path / 'mesh.yaml'}", 2).err
    assert time.process_time() - began < 20  # checking all entries again after each one takes minutes


def test_access_log_reaches_proxies_without_new_pods(run, world, fake):
    run(EXPOSE)
    config = fake.read("aks", "web")
    pod = find(world, "Deployment")["spec"]["template"]
    run("expose proxies aks/web --set accessLog=errors")
    assert fake.read("aks", "web")["access_log"] == "errors"
    assert find(world, "Deployment")["spec"]["template"] == pod
    assert "accessLog=errors" in run("expose proxies").out
    run("expose proxies aks/web --set accessLog=off")
    assert fake.read("aks", "web") == config


def test_access_log_is_stored_only_if_set(run, world):
    run("expose proxies aks/web --set workers=2 --set accessLog=all")
    assert b'"access_log": "all"' in world.state.identity().dump()
    run("expose proxies aks/web --set accessLog=off")
    assert b"access_log" not in world.state.identity().dump()


def test_mesh_yaml_turns_access_log_off_without_quotes(run, world, tmp_path):
    run(f"{EXPOSE} --proxy-setting accessLog=all")
    file = tmp_path / "mesh.yaml"
    file.write_text(run("init").out.replace("accessLog: all", "accessLog: off"))
    run(f"federate -f {file}")
    assert world.state.identity().federation.proxies == ()


def test_span_settings_reach_proxies_and_survive_mesh_yaml(run, world, fake, tmp_path):
    run(EXPOSE)
    run("expose proxies aks/web --set otlpCollector=http://otel:4317 --set recordPaths=off")
    file = tmp_path / "mesh.yaml"
    file.write_text(run("init").out)
    run(f"federate -f {file}")
    config = fake.read("aks", "web")
    assert (config["otlp_collector"], config["record_paths"]) == ("otel:4317", False)
    run("expose proxies aks/web --set otlpCollector=off --set recordPaths=on --set workers=2")
    assert fake.read("aks", "web").keys().isdisjoint({"otlp_collector", "record_paths"})
    assert b"otlp_collector" not in world.state.identity().dump()


def test_leave_removes_settings(run, world):
    run("expose proxies aks/web eks/web --set workers=2")
    run("leave eks --yes")
    assert [each["namespace"] for each in json.loads(run("expose proxies -o json").out)] == ["aks/web"]
    assert len(world.state.identity().federation.proxies) == 1


def test_quota_refuses_before_any_change_and_hint_works(run, world):
    def require_cpu_limits(manifest):
        if manifest["kind"] == "Pod" and manifest["metadata"]["namespace"] == "web":
            containers = (*manifest["spec"]["initContainers"], *manifest["spec"]["containers"])
            if any("cpu" not in each["resources"]["limits"] for each in containers):
                raise ForbiddenError('pods "a" is forbidden: failed quota: team: must specify limits.cpu')

    world.clusters["aks"].validators.append(require_cpu_limits)
    said = run(EXPOSE, 2).err
    assert "aks/web: the namespace refuses the proxies' pods: failed quota" in said
    assert world.state.identity().federation.exposures == ()
    run(said.rpartition(": meshkit ")[2])
    run(EXPOSE)
    assert "failed quota" in run("expose proxies aks/web --set cpuLimit=default", 2).err


def test_user_who_may_not_create_pods_can_expose(run, world):
    world.clusters["aks"].faults.forbid("create", "pods")
    assert "can call backend" in run(EXPOSE).out


def test_name_of_port_decides_only_with_auto(run, fake):
    ports = [{"name": "http-web", "port": 80}, {"name": "http", "port": 443, "appProtocol": "https"}]
    fake.put_service("eks", "shop", "site", ports=ports)
    line = "expose eks/shop/site --to aks/web"
    assert "port 80 passes as TCP, although its name suggests http" in run(line).err
    assert "suggests" not in run(line).err
    assert list_exposures(run)["site"]["ports"] == {"80": "tcp", "443": "tcp"}
    run(f"{line} --protocol auto")
    run(line)
    assert list_exposures(run)["site"]["ports"] == {"80": "http", "443": "tcp"}


@pytest.fixture
def twins(run, fake, world):
    """Expose backend from the namespaces shop and staging."""
    for name, cluster in world.clusters.items():
        cluster.put({"kind": "Namespace", "metadata": {"name": "staging"}})
        if name == "eks":
            fake.put_service(name, "staging", "backend")
    run(EXPOSE)
    assert "can call backend:8080" in run("expose eks/staging/backend --to aks").out


@pytest.mark.usefixtures("twins")
def test_shared_name_needs_namespace(run, world, fake):
    assert find(world, "Service", "backend", "staging")
    for line in ("expose delete backend --yes", "drain eks backend", "shift backend eks=1", "traffic backend"):
        assert "use one of: shop/backend, staging/backend" in run(line, 2).err
    assert "staging/backend" in run("expose list").out
    run("drain eks staging/backend --force")
    run("shift shop/backend eks=1")
    assert fake.read("aks", "staging", RULES)["drained"] == {"backend-staging": ["eks"]}
    assert fake.read("aks", "web", RULES)["drained"] == {}
    assert fake.read("aks", "web", RULES)["weights"] == {"backend": {"eks": 1}}
    assert run("expose delete shop/backend --yes").out == "shop/backend is no longer exposed\n"
    run("expose delete shop/backend --yes", 2)
    assert list(list_exposures(run)) == ["backend-staging"]
    run("undrain eks backend")
    assert fake.read("aks", "staging", RULES)["drained"] == {}


@pytest.mark.usefixtures("twins")
def test_shared_name_in_one_calling_namespace_is_refused(run):
    said = run("expose eks/staging/backend --to aks/web", 2).err
    assert "aks/web: the name backend already belongs to the exposure shop/backend" in said
    run("expose eks/staging/backend --to aks/web --as staging-backend")


@pytest.mark.usefixtures("twins")
def test_trace_follows_import_of_its_source(run, meshkit):
    def trace(arguments):
        return json.loads(meshkit("trace", *arguments.split(), "-o", "json").out)["route"]

    assert trace("aks/staging eks/backend:8080") == "aks/staging to eks/staging/backend:8080"
    assert trace("aks/staging aks/backend:8080") == "aks/staging to eks/staging/backend:8080"
    assert trace("aks/web eks/backend:8080") == "aks/web to eks/shop/backend:8080"
    assert "use one of: eks/shop/backend, eks/staging/backend" in run("trace eks/web eks/backend:8080", 2).err


def answer_probes(agents, control, imported):
    """Yield the agent's output for its last request, with these results for the mesh port and the imported port."""
    results = {MESH_PORT: control, ALIVE_PORT: "timeout"}
    windows = [
        {
            "series": probe["series"],
            "begin": 1,
            "width_s": 1,
            "reasons": {results.get(probe["target"]["port"], imported): 1},
        }
        for probe in agents.requests[-1]["probes"]
    ]
    yield json.dumps({"windows": windows, "end": {}}).encode()


@pytest.mark.parametrize(
    ("control", "imported", "option", "outcome", "verdict"),
    [
        ("ok", "timeout", "", "isolated", "pass"),
        ("ok", "ok", "", "open", "fail"),
        ("ok", "reset", "", "open", "fail"),
        ("timeout", "timeout", "", "unknown", "warn"),
        ("ok", "ok", "--allow-range 0.0.0.0/0", "allowed", "pass"),
        ("ok", "ok", "--allow-range 192.0.2.0/24", "open", "fail"),
    ],
)
def test_isolation_needs_control_and_is_stored(meshkit, run, world, control, imported, option, outcome, verdict):  # noqa: PLR0913, PLR0917
    def check():
        checks = json.loads(meshkit("check", "-o", "json").out)
        return next(each for each in checks if each["code"] == "exposure_not_isolated")

    agents = world.clusters["aks"].agents
    agents.answers = partial(answer_probes, agents, control, imported)
    run(f"{EXPOSE} {option}")
    assert list_exposures(run)["backend"]["isolation"] == {"aks/web": outcome}
    assert check()["verdict"] == verdict
    agents.answers = partial(answer_probes, agents, "ok", "timeout")
    run("expose verify shop/backend")
    assert check()["verdict"] == "pass"


def test_edited_network_policy_counts_as_untested_until_federate_restores_it(meshkit, run, world):
    def check():
        checks = json.loads(meshkit("check", "-o", "json").out)
        return next(each for each in checks if each["code"] == "exposure_not_isolated")

    cluster = world.clusters["aks"]
    policy = Ref("NetworkPolicy", PROXY, "web")
    cluster.agents.answers = partial(answer_probes, cluster.agents, "ok", "timeout")
    run(EXPOSE)
    edit(cluster, policy, {"metadata": {"labels": {"team": "web"}}})
    assert check()["verdict"] == "pass"

    edit(cluster, policy, {"spec": {"ingress": [{}]}})
    assert "NetworkPolicy meshkit-proxy was edited by hand" in json.dumps(check())
    assert list_exposures(run)["backend"]["isolation"] == {"aks/web": "not tested"}

    run("federate")
    assert check()["verdict"] == "pass"


def test_deleted_network_policy_is_named_until_federate_restores_it(meshkit, run, world):
    def check():
        checks = json.loads(meshkit("check", "-o", "json").out)
        return next(each for each in checks if each["code"] == "exposure_not_isolated")

    agents = world.clusters["aks"].agents
    agents.answers = partial(answer_probes, agents, "ok", "timeout")
    run(EXPOSE)
    world.clusters["aks"].remove(Ref("NetworkPolicy", PROXY, "web"))
    agents.answers = partial(answer_probes, agents, "ok", "ok")
    missing = "too, because NetworkPolicy meshkit-proxy is missing"
    assert missing in json.dumps(check())
    assert f"{missing}. Restore it: meshkit federate" in run("expose verify shop/backend").err
    agents.answers = partial(answer_probes, agents, "ok", "timeout")
    run("federate")
    run("expose verify shop/backend")
    assert check()["verdict"] == "pass"
