"""Define the base classes for wrappers of Kubernetes, Helm and Consul clients.

Each class passes all calls on, and tells reads from writes, so that a wrapper overrides only what it changes. The
classes don't inherit from the protocols, so mypy reports a missing method.
"""

# ruff: noqa: D102 - the protocols document the methods

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from meshkit.clusters.backends.client_protocols import (
    AnonymousRequest,
    Consul,
    Execution,
    Helm,
    HelmRelease,
    InstalledChart,
    Keyring,
    Kube,
    Manifest,
    Member,
    Permission,
    Ref,
    Reply,
)

if TYPE_CHECKING:
    from meshkit.base.files.spool import Content


class KubeWrapper:
    """A ``Kube`` that passes each call on. It doesn't inherit from the protocol, so mypy reports a missing method."""

    def __init__(self, inner: Kube) -> None:
        self._inner = inner

    def _before_write(self) -> None:
        """Raise MeshkitError to prevent a write. Each method that the protocol doesn't mark with ``reads`` calls it."""

    @property
    def context(self) -> str:
        return self._inner.context

    @property
    def server(self) -> str:
        return self._inner.server

    def version(self) -> str:
        return self._inner.version()

    def api_groups(self) -> frozenset[str]:
        return self._inner.api_groups()

    def list_namespaced_kinds(self, group: str, version: str) -> Sequence[str]:
        return self._inner.list_namespaced_kinds(group, version)

    def clock(self) -> datetime:
        return self._inner.clock()

    def can(self, permission: Permission) -> bool:
        return self._inner.can(permission)

    def request_token(self, account: str, namespace: str, audience: str) -> str:
        return self._inner.request_token(account, namespace, audience)

    def get(self, ref: Ref) -> Manifest | None:
        return self._inner.get(ref)

    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        return self._inner.list(kind, namespace, selector=selector, fields=fields, only=only)

    def list_metadata(self, kind: str, namespace: str = "", *, selector: str = "") -> Sequence[Manifest]:
        return self._inner.list_metadata(kind, namespace, selector=selector)

    def validate(self, manifest: Manifest) -> None:
        self._inner.validate(manifest)

    def locate(self, manifest: Manifest, namespace: str) -> Ref | None:
        return self._inner.locate(manifest, namespace)

    def preview_patch(self, ref: Ref, body: Manifest) -> Manifest:
        return self._inner.preview_patch(ref, body)

    def create(self, manifest: Manifest) -> Manifest:
        self._before_write()
        return self._inner.create(manifest)

    def apply(self, manifest: Manifest) -> Manifest:
        self._before_write()
        return self._inner.apply(manifest)

    def patch(self, ref: Ref, body: Manifest, *, subresource: str = "") -> Manifest:
        self._before_write()
        return self._inner.patch(ref, body, subresource=subresource)

    def delete(self, ref: Ref, *, version: str = "") -> bool:
        self._before_write()
        return self._inner.delete(ref, version=version)

    def logs(self, pod: str, namespace: str, container: str, *, lines: int = 20) -> str:
        return self._inner.logs(pod, namespace, container, lines=lines)

    def history(self, pod: str, namespace: str, container: str, since_s: float, *, previous: bool = False) -> str:
        return self._inner.history(pod, namespace, container, since_s, previous=previous)

    def pod_get(self, pod: str, namespace: str, port: int, path: str = "/") -> tuple[int, str]:
        return self._inner.pod_get(pod, namespace, port, path)

    def exec(
        self, pod: str, namespace: str, container: str, command: Sequence[str]
    ) -> AbstractContextManager[Execution]:
        self._before_write()
        return self._inner.exec(pod, namespace, container, command)

    def loopback_get(self, pod: str, namespace: str, port: int, paths: Sequence[str]) -> Sequence[str]:
        return self._inner.loopback_get(pod, namespace, port, paths)

    def loopback_send(  # noqa: PLR0913 - as in the protocol
        self, pod: str, namespace: str, port: int, payload: bytes, timeout_s: float, *, until_closed: bool = False
    ) -> Reply:
        self._before_write()
        return self._inner.loopback_send(pod, namespace, port, payload, timeout_s, until_closed=until_closed)

    def forward(self, pod: str, namespace: str, port: int, *, local_port: int = 0) -> AbstractContextManager[int]:
        self._before_write()
        return self._inner.forward(pod, namespace, port, local_port=local_port)


class HelmWrapper:
    """A ``Helm`` that passes each call on. It doesn't inherit from the protocol, so mypy reports a missing method."""

    def __init__(self, inner: Helm) -> None:
        self._inner = inner

    def _before_write(self) -> None:
        """Raise MeshkitError to prevent a write. Each method that the protocol doesn't mark with ``reads`` calls it."""

    @property
    def uses_secrets(self) -> bool:
        return self._inner.uses_secrets

    def release(self, name: str, namespace: str) -> HelmRelease | None:
        return self._inner.release(name, namespace)

    def chart(self, name: str, namespace: str) -> InstalledChart | None:
        return self._inner.chart(name, namespace)

    def values(self, name: str, namespace: str) -> Mapping[str, Any]:
        return self._inner.values(name, namespace)

    def pull(self, repository: str, chart: str, version: str, folder: Path) -> Path:
        return self._inner.pull(repository, chart, version, folder)

    def template(self, name: str, namespace: str, chart: Path | str, values: Mapping[str, Any]) -> Sequence[Manifest]:
        return self._inner.template(name, namespace, chart, values)

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        self._before_write()
        self._inner.repair(name, namespace, confirm=confirm)

    def install(  # noqa: PLR0913 - as in the protocol
        self,
        name: str,
        namespace: str,
        chart: Path | str,
        values: Mapping[str, Any],
        description: str,
        *,
        timeout_s: float = 60.0,
        stop: threading.Event | None = None,
        confirm: Callable[[], None] = lambda: None,
    ) -> None:
        self._before_write()
        self._inner.install(
            name, namespace, chart, values, description, timeout_s=timeout_s, stop=stop, confirm=confirm
        )

    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        self._before_write()
        self._inner.uninstall(name, namespace, hooks=hooks)


T = TypeVar("T")


class ConsulWrapper(ABC):
    """A ``Consul`` that sends each call through ``_read`` or ``_write``, which choose the client for the request.

    It doesn't inherit from the protocol, so mypy reports a missing method.
    """

    @abstractmethod
    def _read(self, request: Callable[[Consul], T]) -> T:
        """Send a request that the protocol marks with ``reads``."""

    @abstractmethod
    def _write(self, request: Callable[[Consul], T]) -> T:
        """Send any other request."""

    def leader(self) -> str:
        return self._read(lambda consul: consul.leader())

    def lan_members(self) -> Sequence[Member]:
        return self._read(lambda consul: consul.lan_members())

    def wan_members(self) -> Sequence[Member]:
        return self._read(lambda consul: consul.wan_members())

    def keyrings(self) -> Sequence[Keyring]:
        return self._read(lambda consul: consul.keyrings())

    def install_gossip_key(self, key: str) -> None:
        self._write(lambda consul: consul.install_gossip_key(key))

    def use_gossip_key(self, key: str) -> None:
        self._write(lambda consul: consul.use_gossip_key(key))

    def remove_gossip_key(self, key: str) -> None:
        self._write(lambda consul: consul.remove_gossip_key(key))

    def services(self, datacenter: str) -> Mapping[str, Sequence[str]]:
        return self._read(lambda consul: consul.services(datacenter))

    def instances(self, service: str, datacenter: str) -> Sequence[Manifest]:
        return self._read(lambda consul: consul.instances(service, datacenter))

    def health(self, service: str, datacenter: str, *, proxies: bool = False, matching: str = "") -> Sequence[Manifest]:
        return self._read(lambda consul: consul.health(service, datacenter, proxies=proxies, matching=matching))

    def discovery_chain(self, service: str, datacenter: str) -> Manifest:
        return self._read(lambda consul: consul.discovery_chain(service, datacenter))

    def allowed(self, source: str, destination: str) -> bool:
        return self._read(lambda consul: consul.allowed(source, destination))

    def config_entries(self, kind: str) -> Sequence[Manifest]:
        return self._read(lambda consul: consul.config_entries(kind))

    def write_config_entry(self, entry: Manifest, *, cas: int | None = None) -> bool:
        return self._write(lambda consul: consul.write_config_entry(entry, cas=cas))

    def delete_config_entry(self, kind: str, name: str, *, cas: int | None = None) -> bool:
        return self._write(lambda consul: consul.delete_config_entry(kind, name, cas=cas))

    def policies(self) -> Mapping[str, Manifest]:
        return self._read(lambda consul: consul.policies())

    def policy_rules(self, names: Collection[str]) -> Mapping[str, str]:
        return self._read(lambda consul: consul.policy_rules(names))

    def write_policy(self, name: str, rules: str, description: str) -> None:
        self._write(lambda consul: consul.write_policy(name, rules, description))

    def delete_policy(self, name: str) -> None:
        self._write(lambda consul: consul.delete_policy(name))

    def token(self, secret: str) -> Manifest | None:
        return self._read(lambda consul: consul.token(secret))

    def authorize(self, secret: str, rights: Sequence[tuple[str, str, str]]) -> Sequence[bool]:
        return self._read(lambda consul: consul.authorize(secret, rights))

    def write_token(self, secret: str, accessor: str, body: Manifest) -> None:
        self._write(lambda consul: consul.write_token(secret, accessor, body))

    def tokens(self) -> Sequence[Manifest]:
        return self._read(lambda consul: consul.tokens())

    def delete_token(self, accessor: str) -> None:
        self._write(lambda consul: consul.delete_token(accessor))

    def roles(self) -> Sequence[Manifest]:
        return self._read(lambda consul: consul.roles())

    def count_local_data(self) -> Mapping[str, int]:
        return self._read(lambda consul: consul.count_local_data())

    def close_acl_bootstrap(self) -> bool:
        return self._write(lambda consul: consul.close_acl_bootstrap())

    def accepts_without_token(self, request: AnonymousRequest) -> bool:
        return self._read(lambda consul: consul.accepts_without_token(request))

    def delete_auth_method(self, name: str) -> None:
        self._write(lambda consul: consul.delete_auth_method(name))

    def use_agent_token(self, secret: str) -> None:
        self._write(lambda consul: consul.use_agent_token(secret))

    def acl_replication(self) -> Manifest:
        return self._read(lambda consul: consul.acl_replication())

    def ca_roots(self) -> Manifest:
        return self._read(lambda consul: consul.ca_roots())

    def has_mesh_ca(self) -> bool:
        return self._read(lambda consul: consul.has_mesh_ca())

    def transfer_leadership(self) -> None:
        self._write(lambda consul: consul.transfer_leadership())

    def mesh_ca_settings(self) -> Manifest:
        return self._read(lambda consul: consul.mesh_ca_settings())

    def write_mesh_ca_settings(self, settings: Manifest) -> None:
        self._write(lambda consul: consul.write_mesh_ca_settings(settings))

    def leaf(self, service: str) -> Manifest:
        return self._write(lambda consul: consul.leaf(service))

    def gateways(self) -> Mapping[str, Sequence[Manifest]]:
        return self._read(lambda consul: consul.gateways())

    def force_leave(self, member: str) -> None:
        self._write(lambda consul: consul.force_leave(member))

    def certificate(self) -> str:
        return self._read(lambda consul: consul.certificate())

    def reload(self) -> None:
        self._write(lambda consul: consul.reload())

    def snapshot(self) -> Content:
        return self._read(lambda consul: consul.snapshot())

    def restore_snapshot(self, content: Content) -> None:
        self._write(lambda consul: consul.restore_snapshot(content))

    def register(self, entry: Manifest) -> None:
        self._write(lambda consul: consul.register(entry))

    def deregister_node(self, node: str, service_id: str = "") -> None:
        self._write(lambda consul: consul.deregister_node(node, service_id))
