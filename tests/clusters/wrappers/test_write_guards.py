"""Test that no client deletes data that the plan of the run did not name."""

from __future__ import annotations

import ast
import base64
import inspect
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import meshkit
from fakes.clock import FakeClock
from fakes.definitions import DEFINITION, definition
from fakes.helm import FakeHelm
from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.base.kubernetes import MANAGED
from meshkit.base.model.changes import RELEASE, Approvals, Deletion
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Helm, Kube, Manifest, Ref, is_read
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.lease import Lease
from meshkit.clusters.protected_objects import RESERVED_SECRETS
from meshkit.clusters.session import AnySession, Session
from meshkit.clusters.wrappers.write_guards import GuardedHelm, GuardedKube
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mesh_manifests
from meshkit.mesh.federation.install import mesh_releases
from meshkit.services.expose.pod.proxy_names import PROXY

CLUSTER = PlainCluster("aks", "aks-context", "shop")
CLAIM = Ref("PersistentVolumeClaim", "data", "shop")
SECRET = Ref("Secret", "db", "shop")
OF_RELEASE = {"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"}
REFUSAL = "which the plan did not name"


def create(ref: Ref, data: dict[str, str] | None = None, **metadata: Any) -> Manifest:
    made = {"kind": ref.kind, "metadata": {"name": ref.name, "namespace": ref.namespace, **metadata}}
    return made | ({"data": {key: encode(value) for key, value in data.items()}} if data else {})


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def name(ref: Ref, key: str = "") -> Deletion:
    return Deletion("aks", ref.kind, ref.name, ref.namespace, key)


@pytest.fixture
def cluster() -> FakeCluster:
    made = FakeCluster("aks-context")
    made.put(create(Ref("Namespace", "shop")))
    return made


@pytest.fixture
def session(cluster: FakeCluster) -> AnySession:
    helms = {"aks": FakeHelm(cluster)}
    kube = {"aks": cluster}
    return Session(clusters=(CLUSTER,), kube=kube, helm=helms.get, clock=FakeClock(), observe=ignore, timeout_s=1)


def install(session: AnySession) -> None:
    session.helm("aks").install("web", "shop", mesh_releases.get_digits_chart(), {}, "test")


@pytest.mark.parametrize("ref", [CLAIM, SECRET, Ref("PersistentVolume", "disk"), Ref("Namespace", "empty")], ids=str)
def test_deletion_needs_plan(session: AnySession, cluster: FakeCluster, ref: Ref) -> None:
    assert session.kube["aks"].delete(ref) is False
    before = cluster.put(create(ref))
    session.approvals.add([replace(name(ref), cluster="eks")])
    with pytest.raises(MeshkitError, match=f"aks: refusing to delete {ref}"):
        session.kube["aks"].delete(ref)
    assert cluster.find(ref) == before
    session.approvals.add([name(ref)])
    assert session.kube["aks"].delete(ref) is True


def test_long_name_of_kind_is_guarded(session: AnySession, cluster: FakeCluster) -> None:
    cluster.put(create(CLAIM))
    with pytest.raises(MeshkitError, match=REFUSAL):
        session.kube["aks"].delete(replace(CLAIM, kind="persistentvolumeclaims.v1."))


def test_derived_sessions_stay_guarded(session: AnySession, cluster: FakeCluster) -> None:
    cluster.put(create(CLAIM))
    lease = Lease(session, CLUSTER, "test", "the test")
    derived = (replace(session, timeout_s=2), replace(session, kube={"aks": cluster}), lease.guard_session(session))
    for each in derived:
        with pytest.raises(MeshkitError, match=REFUSAL):
            each.kube["aks"].delete(CLAIM)
    session.approvals.add([name(CLAIM)])
    with pytest.raises(MeshkitError, match=REFUSAL):
        replace(session, approvals=Approvals()).kube["aks"].delete(CLAIM)
    assert derived[0].kube["aks"].delete(CLAIM)


@pytest.mark.parametrize(
    ("inside", "title"),
    [
        (CLAIM, "persistentvolumeclaim/data"),
        (SECRET, "secret/db"),
        (Ref("Secret", "sh.helm.release.v1.web.v1", "shop"), "Helm release web"),
    ],
)
def test_namespace_takes_its_content(session: AnySession, cluster: FakeCluster, inside: Ref, title: str) -> None:
    cluster.put(create(inside))
    session.approvals.add([name(Ref("Namespace", "shop"))])
    with pytest.raises(MeshkitError, match=f"refusing to delete {title} in namespace shop, {REFUSAL}"):
        session.kube["aks"].delete(Ref("Namespace", "shop"))
    assert cluster.find(inside)


@pytest.mark.parametrize(
    ("secret", "labels", "is_users"),
    [
        (consul_names.CA, MANAGED, False),
        ("sh.helm.release.v1.web.v1", {}, False),
        (consul_names.CA, {}, True),
        (f"{consul_names.CA}-copy", MANAGED, True),
    ],
)
def test_only_users_secrets_need_plan(
    session: AnySession, cluster: FakeCluster, secret: str, labels: dict[str, str], *, is_users: bool
) -> None:
    ref = replace(SECRET, name=secret)
    cluster.put(create(ref, {"key": "old"}, labels=labels))
    kube = session.kube["aks"]
    for write in (lambda: kube.patch(ref, {"data": {"key": encode("new")}}), lambda: kube.delete(ref)):
        if is_users:
            with pytest.raises(MeshkitError, match="refusing to"):
                write()
        else:
            write()
    assert bool(cluster.find(ref)) is is_users


def test_all_secrets_of_meshkit_are_reserved() -> None:
    shared = (consul_names.CA, consul_names.SERVER_CERT, consul_names.GOSSIP, *consul_names.TOKENS.values())
    others = (
        PROXY,
        mesh_manifests.STATE_SECRET,
        mesh_manifests.CA_KEY_SECRET,
        *(each.name for each in mesh_manifests.CA_COPIES),
    )
    assert [each for each in (*shared, *others) if not RESERVED_SECRETS.fullmatch(each)] == []


@pytest.mark.parametrize(
    "body",
    [{"data": {"key": None}}, {"data": {"key": encode("new")}}, {"data": None}, {"stringData": {"key": "new"}}],
    ids=str,
)
def test_patch_of_key_needs_plan(session: AnySession, cluster: FakeCluster, body: Manifest) -> None:
    before = cluster.put(create(SECRET, {"key": "old"}))
    with pytest.raises(MeshkitError, match="refusing to delete key key of secret/db in namespace shop"):
        session.kube["aks"].patch(SECRET, body)
    assert cluster.find(SECRET) == before
    session.approvals.add([name(SECRET, "key")])
    assert session.kube["aks"].patch(SECRET, body) != before


def test_write_that_loses_nothing_needs_no_plan(session: AnySession, cluster: FakeCluster) -> None:
    cluster.put(create(SECRET, {"key": "old"}))
    session.kube["aks"].patch(SECRET, {"stringData": {"key": "old"}, "data": {"second": encode("new")}})
    session.kube["aks"].apply(create(SECRET, {"third": "new"}))
    assert sorted(cluster.find(SECRET)["data"]) == ["key", "second", "third"]


def test_apply_that_omits_applied_key_needs_plan(session: AnySession, cluster: FakeCluster) -> None:
    fields = [{"manager": "meshkit", "operation": "Apply", "fieldsV1": {"f:data": {"f:key": {}}}}]
    cluster.put(create(SECRET, {"key": "old"}, managedFields=fields))
    with pytest.raises(MeshkitError, match="refusing to delete key key of secret/db"):
        session.kube["aks"].apply(create(SECRET, {"other": "new"}))


def test_uninstall_needs_plan_for_release_and_its_data(session: AnySession, cluster: FakeCluster) -> None:
    helm = session.helm("aks")
    helm.uninstall("web", "shop")
    install(session)
    crd = cluster.put(definition("ServiceDefaults", annotations=OF_RELEASE))["metadata"]["name"]
    resource = Ref("ServiceDefaults", "cart", "default")
    cluster.put(create(resource))
    cluster.put(create(CLAIM, annotations=OF_RELEASE))
    for missing in (Ref(RELEASE, "web", "shop"), Ref(DEFINITION, crd), resource, CLAIM):
        with pytest.raises(MeshkitError, match=re.escape(name(missing).title)):
            helm.uninstall("web", "shop")
        assert helm.release("web", "shop").status == "deployed"
        session.approvals.add([name(missing)])
    helm.uninstall("web", "shop")
    assert helm.release("web", "shop") is None


def test_upgrade_that_drops_claim_needs_plan(session: AnySession, cluster: FakeCluster) -> None:
    install(session)
    cluster.put(create(CLAIM, annotations=OF_RELEASE))
    with pytest.raises(MeshkitError, match="refusing to delete persistentvolumeclaim/data"):
        install(session)
    cluster.put(create(CLAIM, annotations=OF_RELEASE | {"helm.sh/resource-policy": "keep"}))
    install(session)
    assert session.helm("aks").release("web", "shop").revision == 2


def test_clients_outside_sessions_delete_no_data(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clients, "KubeClient", lambda *_, **__: cluster)
    monkeypatch.setattr(clients, "_share_clients", clients._share_clients.__wrapped__)
    cluster.put(create(CLAIM))
    mappings = (clients.open_clusters([CLUSTER]), clients.open_usable([CLUSTER]), clients.open_on_use([CLUSTER]))
    for kube in (clients.open_unasked(CLUSTER.context), *(each["aks"] for each in mappings)):
        with pytest.raises(MeshkitError, match=REFUSAL):
            kube.delete(CLAIM)
    session = clients.connect([CLUSTER], ignore, 1)
    session.approvals.add([name(CLAIM)])
    assert session.kube["aks"].delete(CLAIM)


@pytest.mark.parametrize(
    ("protocol", "guard", "unchecked"),
    [
        (Kube, GuardedKube, {"create", "exec", "loopback_send", "forward"}),
        (Helm, GuardedHelm, {"repair"}),  # it completes or undoes a revision of an interrupted run
    ],
)
def test_each_write_is_checked_or_known(protocol: type, guard: type, unchecked: set[str]) -> None:
    """A new method of a protocol must be marked as a read, get a check in the guard, or be added here."""
    methods = {each for each, _ in inspect.getmembers(protocol, inspect.isfunction) if not each.startswith("_")}
    assert {each for each in methods if not is_read(protocol, each) and each not in vars(guard)} == unchecked


def test_only_known_modules_reach_unguarded_clients() -> None:
    """A module that creates a client, or takes it out of its guard, must give it to a guard."""
    root = Path(meshkit.__file__).parent
    wanted = {"KubeClient", "HelmClient"}
    found = set()
    for path in root.rglob("*.py"):
        text = path.read_text()
        if path.parent.name != "backends" and re.search(r"KubeClient|HelmClient|\.unguarded\b", text):
            for node in ast.walk(ast.parse(text)):
                is_import = isinstance(node, ast.ImportFrom) and bool(wanted & {each.name for each in node.names})
                is_access = isinstance(node, ast.Attribute) and node.attr in {*wanted, "unguarded"}
                if is_import or is_access:
                    found.add(path.relative_to(root).as_posix())
    assert found == {"clusters/clients.py", "clusters/wrappers/composition.py"}
