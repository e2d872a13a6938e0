"""Record the API requests of commands, and refuse some of them as Kubernetes's authorization does."""

from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

from fakes.objects import resource_of
from meshkit.base.errors import ForbiddenError
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import KEEPER, TOKENS
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.keeper.pod import certificate_renewal

FORWARD = ("create", "pods/portforward")
POD_METHODS = {
    **dict.fromkeys(("pod_get", "loopback_get", "loopback_send", "forward"), FORWARD),
    **dict.fromkeys(("logs", "history"), ("get", "pods/log")),
    "exec": ("create", "pods/exec"),
}


class Request(NamedTuple):
    """The attributes of a request that a Role can distinguish."""

    cluster: str
    verb: str
    resource: str
    namespace: str
    name: str = ""


class Rights:
    """A user of the fake clusters. Consul accepts this user, if the port forward to its server is allowed."""

    def __init__(self, world, monkeypatch):
        self.requests = set()
        self.is_refused = lambda _: False
        self._world = world
        self._administrator = world.context()
        self._connect = consul_connections.connect
        open_clusters = clients.open_clusters
        monkeypatch.setattr(consul_connections, "connect", self.connect)
        monkeypatch.setattr(clients, "open_clusters", lambda clusters: self._limit(open_clusters(clusters)))
        monkeypatch.setattr(clients, "open_unasked", lambda name: self._limit(world.clusters)[name])

    def check(self, request):
        self.requests.add(request)
        if self.is_refused(request):
            place = f'in the namespace "{request.namespace}"' if request.namespace else "at the cluster scope"
            text = f'{request.resource} is forbidden: User "ann" cannot {request.verb} resource "{request.resource}"'
            raise ForbiddenError(
                f"{text} {place}", "ask a cluster administrator to allow this request", scope=request.cluster
            )

    @contextmanager
    def connect(self, *arguments, **options):
        with self._connect(*arguments, **options) as context:
            yield replace(
                context,
                kube=self._limit(context.kube),
                consul=self._open_consul,
                server=partial(self._open_server, context),
                helm=self._open_helm,
            )

    def _open_server(self, context, name, pod):
        """Return a client that, like the observer, sends no request without a token unless the user has Secrets."""

        def accepts_without_token(request):
            self.check(Request(self._world.federation.primary.name, "get", "secrets", "consul", TOKENS["bootstrap"]))
            return self._administrator.server(name, pod).accepts_without_token(request)

        server = context.server(name, pod)
        server.accepts_without_token = accepts_without_token
        return server

    def _open_consul(self, name):
        self.check(Request(name, "list", "pods", "consul"))
        self.check(Request(name, *FORWARD, "consul", "consul-server-0"))
        return self._administrator.consul(name)

    def _open_helm(self, name):
        self.check(Request(name, "list", "secrets", "consul"))
        return self._administrator.helm(name)

    def _limit(self, kubes):
        return {name: _LimitedKube(kube, self._world.clusters[name], self.check) for name, kube in kubes.items()}


class _LimitedKube:
    def __init__(self, kube, cluster, check):
        self._kube = kube
        self._cluster = cluster
        self._check = lambda *attributes: check(Request(cluster.context, *attributes))

    def get(self, ref):
        self._check("get", resource_of(ref.kind), ref.namespace, ref.name)
        return self._kube.get(ref)

    def list(self, kind, namespace="", **options):
        self._check("list", resource_of(kind), namespace)
        return self._kube.list(kind, namespace, **options)

    def list_metadata(self, kind, namespace="", **options):
        self._check("list", resource_of(kind), namespace)
        return self._kube.list_metadata(kind, namespace, **options)

    def __getattr__(self, name):
        if name not in POD_METHODS:
            return getattr(self._kube, name)

        def call(pod, namespace, *arguments, **options):
            self._check(*POD_METHODS[name], namespace, pod)
            if name == "pod_get" and pod.startswith(KEEPER):
                objects = SimpleNamespace(
                    find=lambda _, secret: self._cluster.find(Ref("Secret", secret, namespace)) or {}
                )
                page = certificate_renewal.create_certificates_page(objects)
                return page.status, b"".join(page.parts).decode()
            return getattr(self._kube, name)(pod, namespace, *arguments, **options)

        return call
