"""Define the protocols through which meshkit reaches Kubernetes, Helm and Consul.

Features use only these protocols. ``clusters.clients`` creates the real clients, and the same contract tests run on
them and on the fakes. All calls are thread-safe, have their own timeouts and raise errors from ``meshkit.base.errors``.

``reads`` marks the methods that change nothing. In a locked run, all other methods need the lease. ``Helm`` installs
meshkit's own charts in one cluster, and ``Deployer`` installs the users' charts in any cluster.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol, TypeVar

from meshkit.base.errors import MeshkitError

if TYPE_CHECKING:
    from meshkit.base.files.spool import Content

Method = TypeVar("Method", bound=Callable[..., Any])


def reads(method: Method) -> Method:
    """Mark a method that changes nothing. All other methods need the lease of a locked run."""
    method.__dict__["is_read"] = True
    return method


def is_read(protocol: type, name: str) -> bool:
    """Return whether a protocol has a method with this name that changes nothing."""
    return hasattr(getattr(protocol, name, None), "is_read")


Manifest = dict[str, Any]
"""A Kubernetes object as JSON."""


@dataclass(frozen=True)
class Ref:
    """A reference to a Kubernetes object. The namespace is empty for cluster-scoped kinds.

    Kinds that are not in ``kube_paths.KINDS`` are written ``plural.version.group``, as in kubectl.
    """

    kind: str
    name: str
    namespace: str = ""

    def __str__(self) -> str:
        """Return the kind and the name as in kubectl, such as ``secret/consul-ca``."""
        return f"{self.kind.lower()}/{self.name}"


@dataclass(frozen=True)
class Permission:
    """A permission to check with a SelfSubjectAccessReview. ``group`` is empty for core kinds."""

    verb: str
    resource: str
    group: str = ""
    namespace: str = ""


class Execution(Protocol):
    """A command that runs in a container. Leaving the ``with`` block closes the command's stdin."""

    def send(self, data: bytes) -> None:
        """Write to the command's stdin."""

    def lines(self, until: float, stopped: Callable[[], bool]) -> Iterator[bytes]:
        """Yield the lines of stdout until the command ends.

        Raise MeshkitError with the command's stderr if the command fails. Raise DeadlineError after ``until``
        (``time.monotonic``), and MeshkitError soon after ``stopped`` returns True.
        """

    def chunks(self, until: float) -> Iterator[bytes]:
        """Yield stdout in pieces of any size. Yield an empty piece at least once a second, so that callers can stop.

        Raise MeshkitError if the command fails, and DeadlineError after ``until``.
        """


class Kube(Protocol):
    """A client for one Kubernetes cluster."""

    @property
    def context(self) -> str:
        """Return the kubeconfig context."""

    @property
    def server(self) -> str:
        """Return the API server's URL from the kubeconfig."""

    @reads
    def version(self) -> str:
        """Return the API server's version, such as ``v1.34.4``."""

    @reads
    def api_groups(self) -> frozenset[str]:
        """Return the API groups that the cluster serves, including those of CRDs."""

    @reads
    def list_namespaced_kinds(self, group: str, version: str) -> Sequence[str]:
        """Return the kinds of an API whose objects are deleted with their namespace, as ``plural.version.group``."""

    @reads
    def clock(self) -> datetime:
        """Return the API server's time in UTC, to the second."""

    @reads
    def can(self, permission: Permission) -> bool:
        """Return whether the credentials have a permission."""

    @reads
    def request_token(self, account: str, namespace: str, audience: str) -> str:
        """Return a token of a ServiceAccount that lasts 10 minutes. The cluster stores nothing."""

    @reads
    def get(self, ref: Ref) -> Manifest | None:
        """Return an object, or None if it does not exist."""

    @reads
    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        """Return the objects that match a label and a field selector. Without ``namespace``, search all namespaces.

        ``only`` names the fields to keep, such as ``spec.ports.port``. Set it for lists that grow with the cluster. If
        all these fields are in ``metadata``, the API server sends nothing else.
        """

    @reads
    def list_metadata(self, kind: str, namespace: str = "", *, selector: str = "") -> Sequence[Manifest]:
        """Return only the metadata of the objects that match a label selector, without managedFields."""

    @reads
    def validate(self, manifest: Manifest) -> None:
        """Create an object with a server-side dry run, which stores nothing. Raise the errors of ``create``."""

    @reads
    def locate(self, manifest: Manifest, namespace: str) -> Ref | None:
        """Return the reference for a manifest of any kind, or None if the cluster doesn't serve that kind.

        ``namespace`` applies if the kind needs one and the manifest has none.
        """

    @reads
    def preview_patch(self, ref: Ref, body: Manifest) -> Manifest:
        """Return the result of ``patch`` from a server-side dry run, which stores nothing."""

    def create(self, manifest: Manifest) -> Manifest:
        """Create an object and return the result. Raise ConflictError if the object already exists."""

    def apply(self, manifest: Manifest) -> Manifest:
        """Apply an object on the server side with field manager ``meshkit``. Return the result."""

    def patch(self, ref: Ref, body: Manifest, *, subresource: str = "") -> Manifest:
        """Apply a merge patch and return the result. Raise NotFoundError if the object does not exist."""

    def delete(self, ref: Ref, *, version: str = "") -> bool:
        """Delete an object in the background. Return False if it does not exist.

        Raise ConflictError if ``version`` is set and is not the object's resourceVersion.
        """

    @reads
    def logs(self, pod: str, namespace: str, container: str, *, lines: int = 20) -> str:
        """Return the last lines of a container's log, or an empty string if the container has not started."""

    @reads
    def history(self, pod: str, namespace: str, container: str, since_s: float, *, previous: bool = False) -> str:
        """Return a container's log of the last ``since_s`` seconds with timestamps, or an empty string without a log.

        Return at most the newest 2 MiB. ``previous`` selects the log from before the container's last restart.
        Raise ForbiddenError if the user may not read it.
        """

    @reads
    def pod_get(self, pod: str, namespace: str, port: int, path: str = "/") -> tuple[int, str]:
        """Send an HTTP GET to a pod through a port forward. Return the status and the body.

        Raise NoResponseError if the pod closes the connection without a response. Raise UnreachableError if the pod
        can't be reached, doesn't listen on the port on its loopback interface, or doesn't respond in time.
        """

    def exec(
        self, pod: str, namespace: str, container: str, command: Sequence[str]
    ) -> AbstractContextManager[Execution]:
        """Run a command in a container.

        Pass secrets through the command's stdin, because the API server's audit log contains ``command``. If the
        connection is lost during the start, the command starts again, so it must read stdin before it changes anything.
        """

    @reads
    def loopback_get(self, pod: str, namespace: str, port: int, paths: Sequence[str]) -> Sequence[str]:
        """Send HTTP GETs to a port on the pod's loopback interface over one connection. Return the bodies."""

    def loopback_send(  # noqa: PLR0913 - a pod's port, a message and when to stop reading
        self, pod: str, namespace: str, port: int, payload: bytes, timeout_s: float, *, until_closed: bool = False
    ) -> Reply:
        """Send bytes to a port on the pod's loopback interface and wait up to ``timeout_s`` for a reply.

        With ``until_closed``, read more than the first bytes. Raise MeshkitError if the pod can't be reached, and
        LostConnectionError if the connection to the API server is cut.
        """

    def forward(self, pod: str, namespace: str, port: int, *, local_port: int = 0) -> AbstractContextManager[int]:
        """Forward a local port on 127.0.0.1 to the pod's port until the context manager exits.

        The context manager returns the local port. Without ``local_port``, this is a free port. Raise OSError if
        ``local_port`` is in use.
        """


@dataclass(frozen=True)
class Reply:
    """The first bytes that a TCP server sent. ``ended`` is whether the server closed the connection.

    ``took_s`` is the time from sending the request to receiving these bytes, without the time to connect to the pod.
    """

    data: bytes
    ended: bool
    took_s: float


@dataclass(frozen=True)
class HelmRelease:
    """The current revision of a Helm release, with Helm's status and description."""

    status: str
    revision: int
    description: str


@dataclass(frozen=True)
class InstalledChart:
    """The chart of a Helm release."""

    name: str
    version: str
    app_version: str


class Helm(Protocol):
    """A Helm client for one cluster."""

    @property
    def uses_secrets(self) -> bool:
        """Return whether Helm stores releases in Secrets, so that a release without Secrets doesn't exist."""

    @reads
    def release(self, name: str, namespace: str) -> HelmRelease | None:
        """Return a release's current revision, or None if the release does not exist."""

    @reads
    def chart(self, name: str, namespace: str) -> InstalledChart | None:
        """Return the chart of a release's current revision, or None if the release does not exist."""

    @reads
    def values(self, name: str, namespace: str) -> Mapping[str, Any]:
        """Return a release's values without the chart's defaults. The values may contain secrets."""

    @reads
    def pull(self, repository: str, chart: str, version: str, folder: Path) -> Path:
        """Download a chart from a repository (``https://`` or ``oci://``) to a directory. Return the archive's path."""

    @reads
    def template(self, name: str, namespace: str, chart: Path | str, values: Mapping[str, Any]) -> Sequence[Manifest]:
        """Render a chart, including its hooks, without contacting the cluster.

        Raise MeshkitError with the chart's message if the values are invalid.
        """

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        """Recover a release that an interrupted meshkit command left in a pending state.

        Call ``confirm`` immediately before the first change.

        Raise MeshkitError if another program is changing the release or was interrupted.
        """

    def install(  # noqa: PLR0913 - mirrors helm's options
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
        """Install or upgrade a release. Wait for the chart's hooks up to ``timeout_s``, but not for its pods.

        Repair a pending release first. Setting ``stop`` ends helm, which then marks the release as failed. ``confirm``
        is called immediately before the release changes, and can raise an error to prevent that.
        """

    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        """Uninstall a release if it exists, with or without running its hooks."""


class ReleaseName(NamedTuple):
    """A Helm release in the cluster of a kubeconfig context."""

    context: str
    namespace: str
    name: str


class Integer(int):
    """A number from ``--set``. Templates see it as an int64, and the numbers from files as floats."""


@dataclass(frozen=True)
class Installation:
    """The next revision of a release.

    ``post_renderer`` is a program with its arguments. With ``waits``, Helm waits for the pods before its last hooks.
    ``adds_crds`` is whether the cluster lacks objects from crds/, which Helm creates in an install.
    """

    chart: Path
    values: Mapping[str, Any] = field(repr=False)
    revision: int = 1
    description: str = ""
    post_renderer: Sequence[str] = ()
    waits: bool = False
    is_upgrade: bool = False
    adds_crds: bool = False


class Deployer(Protocol):
    """A Helm client. Changes wait for hooks but not for pods, and end when ``stop`` is set or meshkit is killed."""

    def package(self, chart: Path, folder: Path) -> Path:
        """Pack a chart's directory into an empty folder, and return the archive."""

    def pull(self, chart: str, repository: str, version: str, folder: Path) -> Path:
        """Download a chart into an empty folder, with the user's repositories and logins. Return the archive."""

    def render(
        self,
        release: ReleaseName,
        wanted: Installation,
        *,
        offline: str | None = None,
        assumed: Sequence[str] | None = None,
    ) -> bytes:
        """Return the objects and hooks of Helm's dry run as YAML, without the post-renderer and the tests.

        ``offline`` is a Kubernetes version or empty. With it, don't contact the cluster. ``assumed`` adds API versions
        to those of the cluster. With either, add the chart's CRDs, and check neither kinds nor owners.
        """

    def upgrade(self, release: ReleaseName, wanted: Installation, stop: threading.Event) -> None:
        """Install or upgrade a release. Fail if its current revision is pending."""

    def roll_back(self, release: ReleaseName, revision: int, stop: threading.Event) -> None:
        """Install a copy of an earlier revision."""

    def test(self, release: ReleaseName, stop: threading.Event) -> None:
        """Run the chart's tests."""

    def uninstall(self, release: ReleaseName, stop: threading.Event) -> None:
        """Uninstall a release if it exists."""


AnonymousRequest = Literal["certificate", "tokens", "snapshot", "catalog write", "intention write", "bootstrap"]
"""The requests that a server must refuse without a token."""


class SnapshotTooLargeError(MeshkitError):
    """A server refused a snapshot because of its limit for requests (HTTP 413). Its data is unchanged."""


@dataclass(frozen=True)
class Member:
    """A Serf member. ``name`` is the node's name, or ``<node>.<datacenter>`` in the WAN pool.

    ``status`` is alive, leaving, left or failed.
    ``address`` may be outdated after a restart.
    """

    name: str
    datacenter: str
    status: str
    address: str
    version: str = ""


@dataclass(frozen=True)
class Keyring:
    """The gossip keys of a datacenter's agents, or with ``wan``, of the servers of all datacenters.

    ``installed`` maps each key to the number of agents that have it, and ``used`` to the number that encrypt with it.
    """

    datacenter: str
    wan: bool
    installed: Mapping[str, int] = field(repr=False)
    used: Mapping[str, int] = field(repr=False)


class Consul(Protocol):
    """A client for the Consul API of one datacenter, with the management token."""

    @reads
    def leader(self) -> str:
        """Return the Raft leader's address, or an empty string if there is no leader."""

    @reads
    def lan_members(self) -> Sequence[Member]:
        """Return the agents of this datacenter."""

    @reads
    def wan_members(self) -> Sequence[Member]:
        """Return the members of the WAN pool."""

    @reads
    def keyrings(self) -> Sequence[Keyring]:
        """Return the gossip keys of all datacenters. Raise MeshkitError if a member does not respond."""

    def install_gossip_key(self, key: str) -> None:
        """Add a gossip key in all datacenters. Raise MeshkitError if some members do not add the key."""

    def use_gossip_key(self, key: str) -> None:
        """Make all agents encrypt with an installed gossip key. Raise MeshkitError if some agents can't use the key."""

    def remove_gossip_key(self, key: str) -> None:
        """Remove an unused gossip key in all datacenters. Raise MeshkitError if some members do not remove the key."""

    @reads
    def services(self, datacenter: str) -> Mapping[str, Sequence[str]]:
        """Return the tags of each service in a datacenter's catalog."""

    @reads
    def instances(self, service: str, datacenter: str) -> Sequence[Manifest]:
        """Return a service's catalog entries in a datacenter."""

    @reads
    def health(self, service: str, datacenter: str, *, proxies: bool = False, matching: str = "") -> Sequence[Manifest]:
        """Return a service's instances with their nodes and health checks, or its sidecars if ``proxies`` is set.

        ``matching`` is a Consul filter expression.
        """

    @reads
    def discovery_chain(self, service: str, datacenter: str) -> Manifest:
        """Return the discovery chain that sidecars in this datacenter use for a service in ``datacenter``."""

    @reads
    def allowed(self, source: str, destination: str) -> bool:
        """Return whether intentions, or the default ACL policy, allow connections from one service to another."""

    @reads
    def config_entries(self, kind: str) -> Sequence[Manifest]:
        """Return the config entries of a kind from this datacenter."""

    def write_config_entry(self, entry: Manifest, *, cas: int | None = None) -> bool:
        """Create or replace a config entry in the primary datacenter.

        ``cas`` is the entry's expected ModifyIndex, or 0 if the entry must not exist. Return False if ``cas`` doesn't
        match.
        """

    def delete_config_entry(self, kind: str, name: str, *, cas: int | None = None) -> bool:
        """Delete a config entry if it exists. Return False if ``cas`` is set and is not the entry's ModifyIndex."""

    @reads
    def policies(self) -> Mapping[str, Manifest]:
        """Return the ACL policies by name, without their rules."""

    @reads
    def policy_rules(self, names: Collection[str]) -> Mapping[str, str]:
        """Return the rules of ACL policies by name. Skip policies that do not exist."""

    def write_policy(self, name: str, rules: str, description: str) -> None:
        """Create or update an ACL policy."""

    def delete_policy(self, name: str) -> None:
        """Delete an ACL policy if it exists."""

    @reads
    def token(self, secret: str) -> Manifest | None:
        """Return an ACL token as JSON, or None if this datacenter does not have the token."""

    @reads
    def authorize(self, secret: str, rights: Sequence[tuple[str, str, str]]) -> Sequence[bool]:
        """Return whether a token has each right in this datacenter. Consul accepts up to 64 rights.

        A right consists of a resource, a name and an access level, such as ``("service", "web", "read")``.
        """

    def write_token(self, secret: str, accessor: str, body: Manifest) -> None:
        """Create or update an ACL token with the given secret and accessor ID."""

    @reads
    def tokens(self) -> Sequence[Manifest]:
        """Return all ACL tokens, including their secrets."""

    def delete_token(self, accessor: str) -> None:
        """Delete the ACL token with this accessor ID if it exists."""

    @reads
    def roles(self) -> Sequence[Manifest]:
        """Return all ACL roles."""

    @reads
    def count_local_data(self) -> Mapping[str, int]:
        """Return the numbers of objects that Consul never replicates, by the singular name of their kind."""

    def close_acl_bootstrap(self) -> bool:
        """Make the primary refuse to give a management token to anyone who asks. Return False if it already did."""

    @reads
    def accepts_without_token(self, request: AnonymousRequest) -> bool:
        """Return whether this server accepts a request without a token. Raise MeshkitError if its answer is unclear.

        An accepted request changes no data, except that an open ACL bootstrap is closed afterwards.
        """

    def delete_auth_method(self, name: str) -> None:
        """Delete an ACL auth method if it exists, and all tokens that Consul created for its logins."""

    def use_agent_token(self, secret: str) -> None:
        """Make this server register itself with an ACL token. The token on its volume overrides its configuration."""

    @reads
    def acl_replication(self) -> Manifest:
        """Return this datacenter's ACL replication status."""

    @reads
    def ca_roots(self) -> Manifest:
        """Return the mesh's trust domain and root certificates."""

    @reads
    def has_mesh_ca(self) -> bool:
        """Return whether this datacenter has the mesh's root certificate. A secondary requests it from the primary."""

    def transfer_leadership(self) -> None:
        """Make another server the leader. Raise MeshkitError if there is no other server."""

    @reads
    def mesh_ca_settings(self) -> Manifest:
        """Return the provider and the settings of the mesh's CA. The settings can contain the CA's private key."""

    def write_mesh_ca_settings(self, settings: Manifest) -> None:
        """Change the settings of the mesh's CA.

        Consul creates a new root certificate if the new settings require a new key.
        """

    def leaf(self, service: str) -> Manifest:
        """Issue a certificate for a service.

        Return the certificate and its private key as ``CertPEM`` and ``PrivateKeyPEM``.
        """

    @reads
    def gateways(self) -> Mapping[str, Sequence[Manifest]]:
        """Return the mesh gateways of each datacenter from the federation states."""

    def force_leave(self, member: str) -> None:
        """Remove a failed member from the WAN pool."""

    @reads
    def certificate(self) -> str:
        """Return the certificate that this server uses, in PEM. The certificate may have expired."""

    def reload(self) -> None:
        """Make this server read its configuration, certificate, key and CA file again."""

    @reads
    def snapshot(self) -> Content:
        """Return a snapshot of all data on this datacenter's servers. It contains secrets."""

    def restore_snapshot(self, content: Content) -> None:
        """Replace all data on this datacenter's servers with that of a snapshot. Can raise SnapshotTooLargeError."""

    def register(self, entry: Manifest) -> None:
        """Create or replace a service in this datacenter's catalog.

        ``entry`` has the keys Node, Address and Service, and can have NodeMeta and SkipNodeUpdate.
        """

    def deregister_node(self, node: str, service_id: str = "") -> None:
        """Remove a node, or only one of its services, from the catalog. Running agents register themselves again."""
