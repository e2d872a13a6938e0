"""Connect to each datacenter's Consul servers, and create the ``Context`` of a federation.

A connection is a port forward to one server's pod, with TLS and the management token. It opens on first use. meshkit
chooses a server that has a reachable leader, and changes to another server if a node is lost.

Without a state directory, the token and the CA certificate come from the primary's cluster. So any machine with
access to the clusters can inspect the federation and change intentions. Users who may not read these Secrets read
through the observers instead. Only adding a datacenter and renewing certificates need the CA's key, which clusters
don't contain unless an operator shared it.
"""

from __future__ import annotations

import base64
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.events import Observer, ignore
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import describe_lost_nodes
from meshkit.base.model.observer_protocol import Request
from meshkit.clusters import clients
from meshkit.clusters.backends import name_resolution
from meshkit.clusters.backends.client_protocols import Consul, Kube, Manifest, Ref
from meshkit.clusters.backends.clock import Clock, SystemClock
from meshkit.clusters.backends.consul_client import ConsulClient, RelayedConsul
from meshkit.clusters.backends.consul_transport import TIMEOUT_S
from meshkit.clusters.backends.observer_client import ObserverClient, Response
from meshkit.clusters.concurrent_calls import Once
from meshkit.clusters.node_states import NodeStates, get_lost_node, list_lost_nodes
from meshkit.clusters.wrappers.composition import GuardedKubes, Guards, add_failover, connect_on_use
from meshkit.mesh.consul import consul_names
from meshkit.mesh.consul.consul_names import HTTPS_PORT, SERVER_SELECTOR
from meshkit.mesh.federation.context import Context, is_mesh_pod
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.pki.secret_types import Token


@dataclass(frozen=True)
class Credentials:
    """The management token and the CA certificate in PEM."""

    token: Token
    ca_certificate: str


def _find_credentials(state: State) -> Credentials | None:
    """Read the credentials from the state directory, or return None."""
    certificate = state.ca_certificate()
    held = state.secrets()
    if certificate and held and "bootstrap" in held.tokens:
        return Credentials(held.tokens["bootstrap"], certificate)
    return None


def read_credentials(state: State, federation: Federation, kube: Mapping[str, Kube]) -> Credentials:
    """Read the credentials from the state directory or from the primary's cluster."""
    if found := _find_credentials(state):
        return found
    primary = federation.primary
    try:
        token = _read_secret(kube[primary.name], consul_names.TOKENS["bootstrap"], primary.namespace, "token")
    except UnreachableError as error:
        error.hint = (
            "copy the state directory to this machine, or restore the connection to the primary's cluster, "
            "which stores Consul's management token"
        )
        raise
    certificate = _read_secret(kube[primary.name], consul_names.CA, primary.namespace, "tls.crt")
    return Credentials(Token.parse(token), certificate)


def read_ca_certificate(state: State, datacenter: Datacenter, kube: Mapping[str, Kube]) -> str:
    """Read the CA certificate from the state directory or from any datacenter's cluster."""
    return state.ca_certificate() or _read_secret(
        kube[datacenter.name], consul_names.CA, datacenter.namespace, "tls.crt"
    )


def _read_secret(kube: Kube, name: str, namespace: str, key: str) -> str:
    found = kube.get(Ref("Secret", name, namespace))
    if found is None or key not in found.get("data", {}):
        raise MeshkitError(
            f"Secret {name} does not exist or has no key {key}",
            hint="create the Secret again on a machine that has the state directory: meshkit federate",
            scope=kube.context,
        )
    return base64.b64decode(found["data"][key]).decode()


ELECTION_S = 20.0
"""Seconds to wait for a new leader after the loss of a node. With Consul's default timing, that takes up to 15 s."""

HEARTBEAT_S = 10.0
"""Seconds after which followers have noticed a lost leader: twice Raft's heartbeat timeout with Consul's defaults."""

ELECTION_POLL_S = 0.5

DOUBT_S = 5.0
"""Minimum seconds between two tests of the nodes after errors. Waits repeat failing requests several times a second."""


@dataclass(frozen=True)
class Servers:
    """A datacenter's Consul servers. The chosen connections close with ``stack``.

    ``doubt_nodes`` makes the next list of pods test their nodes again.
    """

    datacenter: str
    clock: Clock
    stack: ExitStack
    list_pods: Callable[[], Sequence[Manifest]]
    connect: Callable[[str, ExitStack], Consul]
    doubt_nodes: Callable[[], None]

    def open(self) -> Consul:
        """Return a client for a server that has a leader. Raise UnreachableError if there is none."""
        pods = self.list_pods()
        client = self.choose(pods)
        if len(pods) == 1:
            return client
        return add_failover(client, _Replacements(self, _list_lost(pods)).find)

    def choose(self, pods: Sequence[Manifest]) -> Consul:
        """Return the client of one server. Wait for an election if a node is lost and a majority of servers is left.

        Followers name a lost leader until their timeout, and requests would hang. A leader that is still named
        afterwards works, and only the API server can't reach its node.
        """
        lost = list_lost_nodes(pods)
        if lost and 2 * sum(map(is_ready, pods)) > len(pods):
            avoided = {get_value(pod, "status.podIP") for pod in pods if get_lost_node(pod)}
            began_s = self.clock.monotonic()
            while (waited_s := self.clock.monotonic() - began_s) < ELECTION_S:
                client, _ = self._find_led(pods, avoided if waited_s < HEARTBEAT_S else ())
                if client is not None:
                    return client
                self.clock.sleep(ELECTION_POLL_S)
        client, silence = self._find_led(pods, ())
        if client is not None:
            return client
        if silence and not lost:
            text = f"no Consul server responds: {silence.text}"
            raise UnreachableError(text, silence.hint, scope=self.datacenter) from silence
        reason = f": {describe_lost_nodes(lost)}" if lost else ""
        raise UnreachableError(f"no reachable Consul server has a leader yet{reason}", scope=self.datacenter)

    def _find_led(
        self, pods: Sequence[Manifest], avoided: Collection[str]
    ) -> tuple[Consul | None, MeshkitError | None]:
        """Return the client of a server with a leader, or the first error if no server has responded.

        Also try pods that are not ready, because the kubelet reports readiness with a delay.
        """
        errors = []
        running = [pod for pod in pods if get_value(pod, "status.phase") == "Running" and not get_lost_node(pod)]
        for pod in sorted(running, key=lambda pod: (not is_ready(pod), get_name(pod))):
            with ExitStack() as attempt:
                try:
                    client = self.connect(get_name(pod), attempt)
                    leader = client.leader().rpartition(":")[0].strip("[]")
                except UnreachableError as error:
                    errors.append(error)
                    continue
                if leader and leader not in avoided:
                    self.stack.push(attempt.pop_all())
                    return client, None
        return None, errors[0] if errors and len(errors) == len(running) else None


def _list_lost(pods: Sequence[Manifest]) -> frozenset[str]:
    return frozenset(get_name(pod) for pod in pods if get_lost_node(pod))


class _Replacements:
    """Chooses a server again after the loss of a further node. Only one thread at a time calls ``find``."""

    def __init__(self, servers: Servers, lost: frozenset[str]) -> None:
        self._servers = servers
        self._lost = lost
        self._next_test_s = 0.0

    def find(self) -> Consul | None:
        """Return a new client, or None if no further server is lost or no other server responds."""
        if self._servers.clock.monotonic() < self._next_test_s:
            return None
        try:
            self._servers.doubt_nodes()
            pods = self._servers.list_pods()
            self._next_test_s = self._servers.clock.monotonic() + DOUBT_S
            lost = _list_lost(pods)
            client = self._servers.choose(pods) if lost - self._lost else None
        except MeshkitError:
            return None
        self._lost = lost
        return client


@contextmanager
def connect(
    federation: Federation, state: State, observe: Observer, timeout_s: float, *, all_of_them: bool = True
) -> Iterator[Context]:
    """Connect to a federation, and close all connections when the ``with`` block ends.

    Without ``all_of_them``, an unusable kubeconfig context raises an error only when its cluster is needed.
    """
    kube = (clients.open_clusters if all_of_them else clients.open_usable)(federation.datacenters)
    with ExitStack() as stack:
        yield _ConsulConnections(federation, state, kube, stack).create_context(observe, timeout_s)


@contextmanager
def connect_permanently(federation: Federation, state: State, timeout_s: float) -> Iterator[Context]:
    """Connect to a federation for several days. Never prompt for a login, and reconnect after errors."""
    kube = clients.open_on_use(federation.datacenters)
    with ExitStack() as stack:
        consuls = _ConsulConnections(federation, state, kube, stack)
        reconnecting = Once(lambda name: connect_on_use(partial(consuls.open, name), stack))
        yield replace(consuls.create_context(ignore, timeout_s), consul=reconnecting)


class _ConsulConnections:
    """Connections to each datacenter's Consul API, through a port-forward and with TLS."""

    def __init__(self, federation: Federation, state: State, kube: Mapping[str, Kube], stack: ExitStack) -> None:
        self._datacenters = {dc.name: dc for dc in federation.datacenters}
        self._federation = federation
        self._state = state
        self._clock = SystemClock()
        self._nodes = NodeStates(self._clock, is_mesh_pod)
        self._observers = Once(lambda name: ObserverClient(lambda: kube[name], self._clock))
        self._kube = GuardedKubes(kube, Guards(nodes=self._nodes, observers=self._observers))
        self._stack = stack
        self._read_remote = Once(self._read_from_primary)
        self._open = Once(lambda name, _: self.open(name))
        self._open_server = Once(lambda name, pod, _: self._connect(self._datacenters[name], pod, self._stack))

    def create_context(self, observe: Observer, timeout_s: float) -> Context:
        """Return a context that uses these connections."""
        return Context(
            federation=self._federation,
            state=self._state,
            kube=self._kube,
            helm=clients.open_helms(self._federation.datacenters),
            consul=self.get,
            server=self.get_server,
            clock=self._clock,
            nodes=self._nodes,
            list_team_namespaces=lambda name: self._observers(name).list_team_namespaces(),
            observe=observe,
            timeout_s=timeout_s,
            resolve=name_resolution.resolve,
        )

    def get(self, name: str) -> Consul:
        """Return the client for a datacenter. Create a new client after a rotation has replaced the credentials."""
        return self._open(name, self._read_credentials())

    def get_server(self, name: str, pod: str) -> Consul:
        """Return the client for the Consul server in a pod, even if the server has no leader."""
        return self._open_server(name, pod, self._read_credentials())

    def open(self, name: str, stack: ExitStack | None = None) -> Consul:
        """Return a client for a datacenter. Raise UnreachableError if none of its servers has a leader.

        The connection closes with ``stack`` (default: when the command ends).
        """
        dc = self._datacenters[name]

        def list_pods() -> Sequence[Manifest]:
            pods = self._kube[name].list("Pod", dc.namespace, selector=SERVER_SELECTOR)
            if any(get_value(pod, "status.phase") == "Running" for pod in pods):
                self._read_credentials()  # raise its error instead of trying the next server
            return pods

        return Servers(
            name,
            clock=self._clock,
            stack=stack or self._stack,
            list_pods=list_pods,
            connect=partial(self._connect, dc),
            doubt_nodes=partial(self._nodes.doubt, name),
        ).open()

    def _read_credentials(self) -> Credentials | MeshkitError:
        """Return the credentials, or the reason why only the observers can read from Consul."""
        return _find_credentials(self._state) or self._read_remote()

    def _read_from_primary(self) -> Credentials | MeshkitError:
        try:
            return read_credentials(self._state, self._federation, self._kube)
        except (ForbiddenError, UnreachableError) as error:
            if not self._federation.observer:
                raise
            return error

    def _relay(self, dc: Datacenter, pod: str, path: str) -> Response:
        (response,) = self._observers(dc.name).send(Request(pod, dc.namespace, HTTPS_PORT, [path], TIMEOUT_S[1]))
        return response

    def _connect(self, dc: Datacenter, pod: str, stack: ExitStack) -> Consul:
        held = self._read_credentials()
        if isinstance(held, MeshkitError):
            return RelayedConsul(dc.name, partial(self._relay, dc, pod), refusal=held)
        ca_file = stack.enter_context(_file(held.ca_certificate))
        port = stack.enter_context(self._kube[dc.name].forward(pod, dc.namespace, HTTPS_PORT))
        client = ConsulClient(dc.name, port, held.token.reveal(), ca_file)
        stack.callback(client.close)
        return client


@contextmanager
def _file(text: str) -> Iterator[str]:
    """Write text to a temporary file, and yield the path of the file."""
    with tempfile.NamedTemporaryFile("w", prefix="meshkit-ca-", suffix=".crt") as file:
        file.write(text)
        file.flush()
        yield file.name
