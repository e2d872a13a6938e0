"""Test the example Roles for exposures with the tokens of real ServiceAccounts."""

import pytest
import yaml
from bench import stateful_sets
from expose.accounts import EXAMPLE, log_in, use_exposer
from federation.mesh import wait_for
from lab_clusters import WEB_PORT, service, web

pytestmark = pytest.mark.lab


@pytest.fixture
def shop(federated, namespace):
    """Return a namespace that has the Service ``web`` in both clusters."""
    (name,) = set(map(namespace, federated.names))
    for each in federated.names:
        federated.lab.apply(each, name, web(), service("web", "ClusterIP", 80))
    yield name
    federated.meshkit("expose", "delete", f"{name}/web-mesh", "--yes", check=False)


@pytest.fixture
def exposer(lab, shop, tmp_path):
    """Yield the lab for the example's ServiceAccount."""
    with use_exposer(lab, shop, tmp_path) as limited:
        yield limited


def list_commands(lab, namespace):
    """Return the commands of an exposure's whole life."""
    near, far = lab.names
    return [
        ("expose", f"{far}/{namespace}/web", "--to", near, "--as", "web-mesh", "--protocol", "http"),
        ("expose", f"{near}/{namespace}/web", "--as", "web-mesh"),
        ("expose", "list"),
        ("shift", "web-mesh", f"{far}=1"),
        ("drain", far, "web-mesh"),
        ("undrain", far, "web-mesh"),
        ("traffic", "--for", "1s"),
        ("expose", "delete", "web-mesh", "--yes"),
    ]


def wait_until_removed(lab, namespace):
    """Wait until no object of the proxies is left. Kubernetes removes a pod some time after it has ended."""
    get = ("-n", namespace, "get", "all,endpointslices,networkpolicies,roles", "-l", "meshkit.dev/proxy", "-oname")
    wait_for(lambda: not any(lab.kubectl(each, *get) for each in lab.names), "the removal of the proxies")


def test_example_is_enough_for_whole_life_of_exposure(lab, shop, exposer):
    said = {}
    for command in list_commands(lab, shop):
        done = exposer.meshkit(*command)
        said[command] = done.stdout + done.stderr
    # Some commands only report what they can't read or test.
    assert [text for text in said.values() if "forbidden" in text or "can't" in text] == []
    assert said["expose", "list"].count("(ready)") == 2
    assert "isolated" in said["expose", "list"]
    wait_until_removed(lab, shop)


def test_members_need_only_their_own_role_in_addition(lab, shop, exposer):
    near, far = lab.names
    lab.apply(far, shop, *stateful_sets.create_members("db", 2, web()["spec"], {"port": WEB_PORT}))
    lab.kubectl(far, "-n", shop, "rollout", "status", "statefulset/db")
    expose = ("expose", f"{far}/{shop}/db", "--to", near)
    refused = exposer.meshkit(*expose, check=False)
    assert refused.returncode
    assert "list: statefulsets.apps" in refused.stderr
    assert "/db" not in lab.kubectl(near, "-n", shop, "get", "services", "-oname")

    binding = ("rolebinding", "members", "--clusterrole=exposer-members", f"--serviceaccount={shop}:exposer")
    for each in lab.names:
        lab.kubectl(each, "-n", shop, "create", *binding)
    for command in (expose, ("expose", "verify", "db"), ("expose", "list"), ("expose", "delete", "db", "--yes")):
        done = exposer.meshkit(*command)
        assert "forbidden" not in done.stdout + done.stderr
    wait_until_removed(lab, shop)


@pytest.fixture
def viewer(lab, shop, tmp_path):
    """Yield the lab for a ServiceAccount with Kubernetes's role ``view`` in all namespaces."""
    for each in lab.names:
        lab.kubectl(each, "-n", shop, "create", "serviceaccount", "viewer")
        lab.kubectl(each, "create", "clusterrolebinding", shop, "--clusterrole=view", f"--serviceaccount={shop}:viewer")
    yield log_in(lab, shop, "viewer", tmp_path)
    for each in lab.names:
        lab.kubectl(each, "delete", "clusterrolebinding", shop)


def test_role_view_gets_true_answer_or_one_message(lab, shop, exposer, viewer):
    near, far = lab.names
    exposer.meshkit(*list_commands(lab, shop)[0])
    assert f"{near}/{shop}" in viewer.meshkit("expose", "proxies").stdout
    trace = f"trace {near}/{shop} {far}/{shop}/web"
    for line in (
        "status",
        "check",
        "expose list",
        "traffic",
        "traffic --requests",
        trace,
        "intentions",
        "certificates",
    ):
        done = viewer.meshkit("--quiet", *line.split(), check=False)
        assert (bool(done.returncode), done.stdout) == (True, ""), line
        error, hint, _ = done.stderr.splitlines()
        assert f'{shop}:viewer" cannot ' in error
        assert "docs/guides/on-call.md" in hint

    # Earlier releases apply the marker without the copy of the desired state.
    get = ("-n", "consul", "get", "configmap", "meshkit-federation", "-ojson")
    marker = yaml.safe_load(lab.kubectl(near, *get))
    marker["metadata"] = {key: marker["metadata"][key] for key in ("name", "namespace", "labels", "annotations")}
    marker["data"] = {"federation.json": marker["data"]["federation.json"]}
    lab.kubectl(near, "apply", "--server-side", "--field-manager=meshkit", "-f-", text=yaml.safe_dump(marker))
    assert "an older meshkit" in viewer.meshkit("expose", "proxies", check=False).stderr


def test_role_edit_leads_to_complete_list(lab, shop, tmp_path):
    for each in lab.names:
        lab.kubectl(each, "-n", shop, "create", "serviceaccount", "team")
        lab.kubectl(
            each, "-n", shop, "create", "rolebinding", "team", "--clusterrole=edit", f"--serviceaccount={shop}:team"
        )
    team = log_in(lab, shop, "team", tmp_path)
    rules = [rule for each in yaml.safe_load_all(EXAMPLE.read_text()) for rule in each.get("rules", ())]
    words = {word for rule in rules for word in (*rule["resources"], *rule.get("resourceNames", ()))}
    contexts = [f"--context={each}" for each in lab.names]
    for command in list_commands(lab, shop):
        for options in ([], contexts):
            done = team.meshkit(*command, *options, check=False)
            assert done.returncode
            if command[:2] in (("expose", "list"), ("traffic", "--for")):
                assert "docs/guides/on-call.md" in done.stderr
                continue
            assert {word for word in words if word not in done.stderr} == set(), done.stderr
            assert "docs/operations/examples/exposer.yaml" in done.stderr
