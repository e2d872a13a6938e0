"""Create the ``Context`` of a federation, with connections to each datacenter's Consul servers."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.events import Observer, ignore
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.observer_protocol import Request
from meshkit.clusters import clients
from meshkit.clusters.backends import name_resolution
from meshkit.clusters.backends.client_protocols import Consul, Kube, Manifest
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.consul_client import ConsulClient, RelayedConsul
from meshkit.clusters.backends.consul_transport import TIMEOUT_S
from meshkit.clusters.backends.observer_client import ObserverClient, Response
from meshkit.clusters.concurrent_calls import Once
from meshkit.clusters.node_states import NodeStates
from meshkit.clusters.wrappers.composition import GuardedKubes, Guards, connect_on_use
from meshkit.mesh.consul.consul_names import HTTPS_PORT, SERVER_SELECTOR
from meshkit.mesh.federation import consul_access
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.pod_rules import is_mesh_pod
from meshkit.mesh.federation.server_choice import Servers
from meshkit.mesh.federation.state.state_directory import State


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

    def _read_credentials(self) -> consul_access.Credentials | MeshkitError:
        """Return the credentials, or the reason why only the observers can read from Consul."""
        return consul_access.find_credentials(self._state) or self._read_remote()

    def _read_from_primary(self) -> consul_access.Credentials | MeshkitError:
        try:
            return consul_access.read_credentials(self._state, self._federation, self._kube)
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
