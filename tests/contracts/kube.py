"""Provide contract tests for implementations of ``base.Kube``."""

from __future__ import annotations

import base64
from datetime import UTC, datetime
from typing import Any

import pytest

from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError, NotFoundError
from meshkit.clusters.backends import kube_client
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Permission, Ref
from meshkit.lab.lab_processes import wait_until


def config_map(name: str, namespace: str, **data: str) -> Manifest:
    metadata = {"name": name, "namespace": namespace, "labels": {"app": "contract", "item": name}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


class KubeContract:
    """Contract tests for Kubernetes clients.

    Subclasses provide the fixtures ``kube`` and ``namespace``, an existing empty namespace.
    """

    def test_get_returns_none_for_missing_object(self, kube: Kube, namespace: str) -> None:
        assert kube.get(Ref("ConfigMap", "missing", namespace)) is None
        assert kube.get(Ref("ConfigMap", "missing", f"{namespace}-missing")) is None

    def test_locate_adds_namespace_only_where_kind_has_one(self, kube: Kube) -> None:
        assert kube.locate(config_map("one", ""), "shop") == Ref("ConfigMap", "one", "shop")
        assert kube.locate(config_map("one", "") | {"kind": "Namespace"}, "shop") == Ref("Namespace", "one")
        assert kube.locate(config_map("one", "") | {"apiVersion": "a.example/v1", "kind": "Thing"}, "shop") is None

    def test_preview_patch_stores_nothing(self, kube: Kube, namespace: str) -> None:
        made, ref = kube.create(config_map("one", namespace, key="old")), Ref("ConfigMap", "one", namespace)
        assert kube.preview_patch(ref, {"data": {"key": "new"}})["data"] == {"key": "new"}
        assert kube.get(ref) == made

    def test_api_groups_excludes_core_group(self, kube: Kube) -> None:
        found = kube.api_groups()
        assert {"apps", "batch", "storage.k8s.io"} <= found
        assert "" not in found

    def test_namespaced_kinds_exclude_subresources(self, kube: Kube) -> None:
        assert sorted(kube.list_namespaced_kinds("batch", "v1")) == ["cronjobs.v1.batch", "jobs.v1.batch"]

    def test_apply_returns_object_with_server_fields(self, kube: Kube, namespace: str) -> None:
        made = kube.apply(config_map("one", namespace, key="value"))
        assert made["data"] == {"key": "value"}
        assert {"uid", "resourceVersion", "creationTimestamp"} <= made["metadata"].keys()
        found = kube.get(Ref("ConfigMap", "one", namespace))
        assert found is not None
        assert found["data"] == {"key": "value"}

    def test_validate_stores_nothing_and_fails_like_create(self, kube: Kube, namespace: str) -> None:
        kube.validate(config_map("one", namespace))
        assert kube.get(Ref("ConfigMap", "one", namespace)) is None
        kube.create(config_map("one", namespace))
        with pytest.raises(ConflictError):
            kube.validate(config_map("one", namespace))

    def test_list_returns_chosen_fields_of_all_pages(
        self, kube: Kube, namespace: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(kube_client, "SMALL_PAGE", 2)
        for name in "abcde":
            kube.apply(config_map(name, namespace, key=name, other="x" * 100_000))  # large enough for gzip
        found = kube.list("ConfigMap", namespace, selector="app=contract", only=("data.key", "spec.missing"))
        assert found == [{"data": {"key": name}} for name in "abcde"]
        found = kube.list("ConfigMap", namespace, selector="app=contract", only=("metadata.name",))
        assert found == [{"metadata": {"name": name}} for name in "abcde"]
        assert not any("managedFields" in metadata for metadata in kube.list_metadata("ConfigMap", namespace))

    def test_apply_keeps_unchanged_object(self, kube: Kube, namespace: str) -> None:
        first = kube.apply(config_map("one", namespace, key="value"))
        second = kube.apply(config_map("one", namespace, key="value"))
        assert second["metadata"]["uid"] == first["metadata"]["uid"]
        assert second["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]

    def test_apply_removes_own_keys_only(self, kube: Kube, namespace: str) -> None:
        kube.apply(config_map("one", namespace, old="1", kept="1"))
        kube.patch(Ref("ConfigMap", "one", namespace), {"metadata": {"annotations": {"theirs": "1"}}})
        applied = kube.apply(config_map("one", namespace, kept="2"))
        assert applied["data"] == {"kept": "2"}
        assert applied["metadata"]["annotations"]["theirs"] == "1"

    def test_apply_fails_in_missing_namespace(self, kube: Kube, namespace: str) -> None:
        with pytest.raises(NotFoundError, match="namespaces"):
            kube.apply(config_map("one", f"{namespace}-missing"))

    def test_create_fails_for_existing_object(self, kube: Kube, namespace: str) -> None:
        made = kube.create(config_map("one", namespace, key="value"))
        assert {"uid", "resourceVersion", "creationTimestamp"} <= made["metadata"].keys()
        with pytest.raises(ConflictError, match="one"):
            kube.create(config_map("one", namespace, key="other"))
        assert (kube.get(Ref("ConfigMap", "one", namespace)) or {})["data"] == {"key": "value"}

    def test_create_fails_in_missing_namespace(self, kube: Kube, namespace: str) -> None:
        with pytest.raises(NotFoundError, match="namespaces"):
            kube.create(config_map("one", f"{namespace}-missing"))

    def test_secret_keeps_bytes_and_defaults_to_opaque(self, kube: Kube, namespace: str) -> None:
        data = {"key": base64.b64encode(b"\0\xff").decode()}
        metadata = {"name": "one", "namespace": namespace}
        made = kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})
        assert made["data"] == data
        assert made["type"] == "Opaque"

    def test_list_filters_by_namespace_and_selectors(self, kube: Kube, namespace: str) -> None:
        for name in ("one", "two"):
            kube.apply(config_map(name, namespace))
        assert _names(kube.list("ConfigMap", namespace, selector="app=contract")) == ["one", "two"]
        assert _names(kube.list("ConfigMap", namespace, selector="app=contract,item=two")) == ["two"]
        assert kube.list("ConfigMap", namespace, selector="app=other") == []
        assert kube.list("ConfigMap", namespace, selector="app=contract,!item") == []
        assert _names(kube.list("ConfigMap", namespace, selector="item,!other", fields="metadata.name!=one")) == ["two"]
        assert _names(kube.list("ConfigMap", namespace, fields="metadata.name=two")) == ["two"]
        assert _names(kube.list("ConfigMap", namespace, selector="item=one", fields="metadata.name=two")) == []
        assert {"one", "two"} <= set(_names(kube.list("ConfigMap", selector="app=contract")))
        assert kube.list("ConfigMap", f"{namespace}-missing") == []

    def test_list_metadata_returns_labels_without_data(self, kube: Kube, namespace: str) -> None:
        kube.apply(config_map("one", namespace, a="1"))
        (found,) = kube.list_metadata("ConfigMap", namespace, selector="app=contract")
        assert list(kube.list_metadata("ConfigMap", namespace, selector="app=missing")) == []
        assert (found["name"], found["labels"]["item"]) == ("one", "one")
        assert "data" not in found

    def test_patch_merges_and_null_removes(self, kube: Kube, namespace: str) -> None:
        kube.apply(config_map("one", namespace, a="1", b="1"))
        patched = kube.patch(Ref("ConfigMap", "one", namespace), {"data": {"a": "2", "b": None}})
        assert patched["data"] == {"a": "2"}

    def test_patch_fails_for_missing_object(self, kube: Kube, namespace: str) -> None:
        with pytest.raises(NotFoundError, match="missing"):
            kube.patch(Ref("ConfigMap", "missing", namespace), {"data": {}})

    def test_patch_fails_for_outdated_version(self, kube: Kube, namespace: str) -> None:
        old = kube.apply(config_map("one", namespace, a="1"))["metadata"]["resourceVersion"]
        kube.apply(config_map("one", namespace, a="2"))
        with pytest.raises(ConflictError):
            kube.patch(Ref("ConfigMap", "one", namespace), {"metadata": {"resourceVersion": old}, "data": {"a": "3"}})

    def test_patch_changes_status_subresource_only(self, kube: Kube, namespace: str) -> None:
        spec = {"selector": {"app": "x"}, "ports": [{"name": "p", "port": 80, "protocol": "TCP", "targetPort": 80}]}
        metadata = {"name": "one", "namespace": namespace}
        made = kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
        assert made["spec"]["ports"][0]["port"] == 80
        assert made["spec"]["clusterIP"]
        condition = {"type": "contract", "status": "True", "reason": "c", "message": "", "lastTransitionTime": STAMP}
        body = {"status": {"conditions": [condition]}}
        patched = kube.patch(Ref("Service", "one", namespace), body, subresource="status")
        assert patched["status"]["conditions"][0]["type"] == "contract"

    def test_delete_returns_whether_object_existed(self, kube: Kube, namespace: str) -> None:
        kube.apply(config_map("one", namespace))
        assert kube.delete(Ref("ConfigMap", "one", namespace)) is True
        assert kube.get(Ref("ConfigMap", "one", namespace)) is None
        assert kube.delete(Ref("ConfigMap", "one", namespace)) is False

    def test_delete_fails_for_outdated_version(self, kube: Kube, namespace: str) -> None:
        ref = Ref("ConfigMap", "one", namespace)
        old = kube.apply(config_map("one", namespace, a="1"))["metadata"]["resourceVersion"]
        new = kube.apply(config_map("one", namespace, a="2"))["metadata"]["resourceVersion"]
        with pytest.raises(ConflictError):
            kube.delete(ref, version=old)
        assert kube.get(ref) is not None
        assert kube.delete(ref, version=new) is True
        assert kube.delete(ref, version=new) is False

    def test_get_supports_plural_version_group(self, kube: Kube, namespace: str) -> None:
        kind = "leases.v1.coordination.k8s.io"
        lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"}
        kube.apply(lease | {"metadata": {"name": "one", "namespace": namespace}, "spec": {"holderIdentity": "me"}})
        assert (kube.get(Ref(kind, "one", namespace)) or {})["spec"]["holderIdentity"] == "me"
        assert _names(kube.list(kind, namespace)) == ["one"]
        kube.patch(Ref(kind, "one", namespace), {"spec": {"holderIdentity": "you"}})
        assert (kube.get(Ref("Lease", "one", namespace)) or {})["spec"]["holderIdentity"] == "you"
        assert kube.delete(Ref(kind, "one", namespace)) is True

    def test_lease_keeps_times_and_version(self, kube: Kube, namespace: str) -> None:
        times = {"acquireTime": "2026-01-01T00:00:00.000000Z", "renewTime": "2026-01-01T00:00:00.000000Z"}
        metadata = {"name": "one", "namespace": namespace}
        lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata}
        made = kube.create(lease | {"spec": {"holderIdentity": "me", "leaseDurationSeconds": 60, **times}})
        assert made["spec"] == {"holderIdentity": "me", "leaseDurationSeconds": 60, **times}
        ref, first = Ref("Lease", "one", namespace), {"resourceVersion": made["metadata"]["resourceVersion"]}
        changed = kube.patch(ref, {"metadata": first, "spec": {"holderIdentity": ""}})
        assert changed["spec"]["holderIdentity"] == ""
        assert changed["metadata"]["resourceVersion"] != first["resourceVersion"]
        with pytest.raises(ConflictError):
            kube.patch(ref, {"metadata": first, "spec": {"holderIdentity": "you"}})

    def test_unknown_kind_is_not_found(self, kube: Kube, namespace: str) -> None:
        kind = "ServiceIntentions"
        assert kube.get(Ref(kind, "one", namespace)) is None
        with pytest.raises(NotFoundError):
            kube.list(kind, namespace)
        metadata = {"name": "one", "namespace": namespace}
        with pytest.raises(NotFoundError):
            kube.create({"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind, "metadata": metadata})

    def test_finalizer_delays_deletion(self, kube: Kube, namespace: str) -> None:
        manifest = config_map("one", namespace)
        manifest["metadata"]["finalizers"] = ["meshkit.dev/contract"]
        kube.apply(manifest)
        ref = Ref("ConfigMap", "one", namespace)
        assert kube.delete(ref) is True
        found = kube.get(ref)
        assert found is not None
        assert found["metadata"]["deletionTimestamp"]
        kube.patch(ref, {"metadata": {"finalizers": None}})
        assert kube.get(ref) is None

    def test_recreated_object_has_new_uid(self, kube: Kube, namespace: str) -> None:
        first = kube.apply(config_map("one", namespace))["metadata"]["uid"]
        kube.delete(Ref("ConfigMap", "one", namespace))
        assert kube.apply(config_map("one", namespace))["metadata"]["uid"] != first

    def test_version_starts_with_v(self, kube: Kube) -> None:
        assert kube.version().startswith("v1.")

    def test_clock_is_utc(self, kube: Kube) -> None:
        seen = kube.clock()
        assert seen.tzinfo == UTC
        assert seen.microsecond == 0
        assert seen > datetime(2026, 1, 1, tzinfo=UTC)

    def test_can_returns_true_for_administrator(self, kube: Kube, namespace: str) -> None:
        assert kube.can(Permission("create", "secrets", "", namespace)) is True

    def test_logs_is_empty_for_missing_pod(self, kube: Kube, namespace: str) -> None:
        assert kube.logs("missing", namespace, "main") == ""
        assert kube.history("missing", namespace, "main", 60.0) == ""

    def test_pod_get_fails_for_missing_pod(self, kube: Kube, namespace: str) -> None:
        with pytest.raises(NotFoundError, match="missing"):
            kube.pod_get("missing", namespace, 80)

    def test_ephemeral_containers_can_only_be_added(self, kube: Kube, namespace: str) -> None:
        wait_until(lambda: _applied(kube, _pod("one", namespace)), 30, "the namespace's service account")
        ref, first = Ref("Pod", "one", namespace), _ephemeral("first")
        kube.patch(ref, {"spec": {"ephemeralContainers": [first]}}, subresource="ephemeralcontainers")
        found = kube.get(ref)
        assert found is not None
        there = found["spec"]["ephemeralContainers"]
        added = {"spec": {"ephemeralContainers": [*there, _ephemeral("second")]}}
        kube.patch(ref, added, subresource="ephemeralcontainers")
        with pytest.raises(MeshkitError, match="existing ephemeral containers"):
            kube.patch(ref, {"spec": {"ephemeralContainers": there}}, subresource="ephemeralcontainers")
        assert [c["name"] for c in (kube.get(ref) or {})["spec"]["ephemeralContainers"]] == ["first", "second"]

    def test_ephemeral_containers_fail_for_missing_pod(self, kube: Kube, namespace: str) -> None:
        with pytest.raises(NotFoundError, match="missing"):
            kube.patch(
                Ref("Pod", "missing", namespace),
                {"spec": {"ephemeralContainers": [_ephemeral("first")]}},
                subresource="ephemeralcontainers",
            )

    def test_cluster_scoped_objects_have_no_namespace(self, kube: Kube, namespace: str) -> None:
        found = kube.get(Ref("Namespace", namespace))
        assert found is not None
        assert found["status"]["phase"] == "Active"
        classes = [c["metadata"].get("annotations") or {} for c in kube.list("StorageClass")]
        assert "true" in [c.get("storageclass.kubernetes.io/is-default-class") for c in classes]


STAMP = "2026-01-01T00:00:00Z"


def _pod(name: str, namespace: str) -> Manifest:
    """Return a pod that is not scheduled to a node."""
    container = {"name": "main", "image": "contract", "imagePullPolicy": "Never"}
    spec = {"containers": [container], "schedulerName": "nobody", "automountServiceAccountToken": False}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace}, "spec": spec}


def _ephemeral(name: str) -> Manifest:
    return {
        "name": name,
        "image": "contract",
        "imagePullPolicy": "Never",
        "securityContext": {"capabilities": {"add": ["NET_RAW"]}},
    }


def _applied(kube: Kube, pod: Manifest) -> bool:
    """Try to create the pod, and return whether this succeeded.

    The API server rejects pods until the namespace has a service account.
    """
    try:
        kube.apply(pod)
    except ForbiddenError:
        return False
    return True


def _names(items: Any) -> list[str]:
    return sorted(item["metadata"]["name"] for item in items)
