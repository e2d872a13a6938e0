"""Fake the network between datacenters, Consul's replication and the requests through the mesh.

Servers respond if their StatefulSet is ready. Datacenters reach each other if their certificates, gossip keys, gateways
and the link allow it. Secondaries have only the data that Consul has replicated. Therefore, a missing or wrong step has
the same effect as in real clusters.
"""

from __future__ import annotations

import base64
import hashlib
import itertools
import json
import threading
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from typing import Any

from fakes.helm import FakeHelm
from fakes.kube import FakeCluster
from fakes.mesh_ca import FakeMeshCa
from fakes.objects import copied
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.consul.config_entries import find_matching_intention, intentions
from meshkit.mesh.pki import certs
from meshkit.probes.control.agent_names import AGENT_PORT
from meshkit.probes.pod import agent_schedule

_INDEX = itertools.count(10)
MANAGEMENT = "global-management"


@dataclass
class Store:
    """Data that a datacenter's servers keep on their volumes."""

    entries: dict[tuple[str, str], Manifest] = field(default_factory=dict)
    policies: dict[str, Manifest] = field(default_factory=dict)
    tokens: dict[str, Manifest] = field(default_factory=dict)
    health: dict[tuple[str, bool], list[Manifest]] = field(default_factory=dict)
    """Catalog entries. The key is the service's name and whether the entries are its sidecars."""

    gossip_keys: list[str] = field(default_factory=list)
    """The installed gossip keys. The servers use the first key."""

    agent_tokens: dict[str, str] = field(default_factory=dict)
    """The tokens that servers got through the API, by pod."""

    holes: set[tuple[str, str]] = field(default_factory=set)
    """The pods of servers, each with a request that it accepts without a token."""

    is_bootstrap_closed: bool = False
    keys: list[str] = field(default_factory=list)
    """The keys of the KV entries."""

    auth_methods: set[str] = field(default_factory=set)
    mesh_ca: FakeMeshCa = field(default_factory=FakeMeshCa)
    deregistered: list[str] = field(default_factory=list)
    met: set[str] = field(default_factory=set)
    forgotten: set[str] = field(default_factory=set)

    def put(self, entry: Manifest) -> None:
        """Store a config entry with the fields that Consul computes."""
        index = next(_INDEX)
        kept = copied(entry) | {"CreateIndex": index, "ModifyIndex": index}
        for source in kept.get("Sources") or ():
            source.update({"Type": "consul", "Precedence": 9})
        self.entries[entry["Kind"], entry["Name"]] = kept


class FakeWan:
    """Datacenters by name, each with a cluster and Helm. Tests can cut the links between datacenters."""

    def __init__(self, namespace: str = "consul") -> None:
        self.namespace = namespace
        self.clusters: dict[str, FakeCluster] = {}
        self.versions: dict[str, str] = {}
        self.helms: dict[str, FakeHelm] = {}
        self._cuts: set[frozenset[str]] = set()
        self._stores: dict[str, Store] = defaultdict(Store)
        self._files: dict[tuple[object, ...], tuple[str, str]] = {}
        self.stale_reloads = 0
        """Number of further reloads without effect, as if the kubelet had not updated the mounted files yet."""
        self.lock = threading.RLock()

    def add(self, datacenter: str, cluster: FakeCluster, *, polls: int = 0) -> FakeHelm:
        """Add a datacenter with this cluster, and return its Helm.

        The cluster's workloads become ready under the same conditions as in real clusters.
        """
        # One lock for all clusters, because two locks that are taken in different orders would deadlock.
        cluster.lock = self.lock
        self._stores.pop(datacenter, None)  # a new cluster has no data
        self.clusters[datacenter] = cluster
        cluster.balancer.peers = self.clusters
        cluster.answer = lambda pod, port, path: self._answer(datacenter, pod, port, path)
        self.helms[datacenter] = FakeHelm(cluster, lambda name: self._lacks(datacenter, name), polls=polls)
        return self.helms[datacenter]

    def cut(self, one: str, other: str) -> None:
        """Drop all packets between two datacenters."""
        self._cuts.add(frozenset((one, other)))

    def heal(self, one: str, other: str) -> None:
        self._cuts.discard(frozenset((one, other)))

    def values(self, datacenter: str) -> Mapping[str, Any]:
        """Return the Consul release's values, or an empty mapping if the release is not installed."""
        return self.helms[datacenter].values("consul", self.namespace)

    def primary(self, datacenter: str) -> str:
        """Return the primary according to a datacenter's configuration."""
        named = self.values(datacenter).get("global", {}).get("federation", {}).get("primaryDatacenter")
        return str(named or datacenter)

    def serving(self, datacenter: str) -> bool:
        """Return whether the servers are ready and have a leader."""
        is_ready = self._ready(datacenter, "StatefulSet", "consul-server")
        for pod in self.servers(datacenter) if is_ready else ():
            self.certificate(datacenter, pod)
        return is_ready

    def servers(self, datacenter: str) -> list[str]:
        """Return the names of the servers' pods."""
        return [
            f"consul-server-{place}" for place in range(self.values(datacenter).get("server", {}).get("replicas", 1))
        ]

    def version(self, datacenter: str) -> str:
        """Return the version that the servers report: the one in ``versions``, or else their image's tag."""
        chart = self.helms[datacenter]._charts.get((self.namespace, "consul"))
        default = (
            chart.app_version
            if chart and self._is_official(datacenter)
            else mesh_images.get_version(mesh_images.CONSUL)
        )
        tag = mesh_images.get_version(mesh_images.get_user_image(self.values(datacenter)))
        return self.versions.get(datacenter) or tag or default

    def certificate(self, datacenter: str, pod: str) -> str:
        """Return the certificate that a server read when it started, or when it was reloaded."""
        process = self._process(datacenter, pod)
        if process not in self._files:
            self._files[process] = self._read_files(datacenter)
        return self._files[process][0]

    def _trusts(self, datacenter: str, other: str) -> bool:
        """Return whether the servers of a datacenter trust the certificate of another datacenter's servers."""
        ca = self._files.get(self._process(datacenter, "consul-server-0"), ("", ""))[1]
        return _is_issued_by(self.certificate(other, "consul-server-0"), ca)

    def reload(self, datacenter: str, pod: str) -> None:
        """Let a server read its certificate again."""
        if self.stale_reloads:
            self.stale_reloads -= 1
        else:
            self._files[self._process(datacenter, pod)] = self._read_files(datacenter)

    def _process(self, datacenter: str, pod: str) -> tuple[object, ...]:
        """Return a key for a server's process, which ends when its StatefulSet changes."""
        servers = self.clusters[datacenter].held(Ref("StatefulSet", "consul-server", self.namespace))
        return datacenter, pod, *((servers["metadata"][key] for key in ("uid", "generation")) if servers else ())

    def _read_files(self, datacenter: str) -> tuple[str, str]:
        """Return the server certificate and the trusted CAs from the cluster's Secrets."""
        secret = self.values(datacenter).get("server", {}).get("serverCert", {}).get("secretName", "")
        ca = self.values(datacenter).get("global", {}).get("tls", {}).get("caCert")
        certificate = self._secret(datacenter, {"secretName": secret, "secretKey": "tls.crt"})
        return certificate, self._secret(datacenter, ca)

    def _has_valid_certificate(self, datacenter: str) -> bool:
        used = self.certificate(datacenter, "consul-server-0")
        if not used:
            return False
        begin, end = _read_dates(used)
        return begin <= self.clusters[datacenter].time < end

    def look_at_servers(self, datacenter: str) -> None:
        """Advance the start of a datacenter's servers."""
        self.clusters[datacenter].settle("StatefulSet", self.namespace, "consul-server")

    def gateway(self, datacenter: str) -> bool:
        return self._ready(datacenter, "Deployment", "consul-mesh-gateway")

    def reaches(self, source: str, target: str) -> bool:
        """Return whether the servers of ``source`` get responses from the servers of ``target``."""
        if source == target:
            return self.serving(source)
        if source not in self.clusters or target not in self.clusters or frozenset((source, target)) in self._cuts:
            return False
        up = self.serving(source) and self.serving(target) and self.gateway(target)
        up = up and self._has_valid_certificate(source) and self._has_valid_certificate(target)
        way_out = self.gateway(source) or target == self.primary(source)
        trusted = up and self._trusts(source, target) and self._trusts(target, source)
        return way_out and trusted and self._share_gossip_keys(source, target)

    def store(self, datacenter: str) -> Store:
        """Return a datacenter's data, after replication if the primary is reachable."""
        with self.lock:
            own = self._own(datacenter)
            primary = self.primary(datacenter)
            if primary == datacenter:
                secret = self.token_in(datacenter, "bootstrapToken")
                if secret not in own.tokens:  # a token that exists leaves the bootstrap open
                    accessor = "bootstrap" if not own.tokens else f"bootstrap-{next(_INDEX)}"
                    own.tokens[secret] = {"AccessorID": accessor, "Policies": [{"Name": MANAGEMENT}]}
                    own.is_bootstrap_closed = True
                own.policies.setdefault(MANAGEMENT, {"ID": "0", "Name": MANAGEMENT, "Rules": ""})
                if self.values(datacenter).get("global", {}).get("acls", {}).get("createReplicationToken"):
                    policy = "acl-replication-token"
                    own.policies.setdefault(policy, {"ID": "1", "Name": policy, "Rules": ""})
                    made = {"AccessorID": "replication", "Policies": [{"Name": policy}]}
                    own.tokens.setdefault(self.token_in(datacenter, "replicationToken"), made)
                    for pod in self.servers(datacenter):
                        if pod not in own.agent_tokens:
                            own.agent_tokens[pod] = f"token of {pod}"
                            made = {"AccessorID": pod, "Description": "Server Token for 10.0.0.1"}
                            own.tokens[own.agent_tokens[pod]] = made
            elif self.replicates(datacenter):
                theirs = self._own(primary)
                own.entries, own.policies, own.tokens = map(copied, (theirs.entries, theirs.policies, theirs.tokens))
                own.mesh_ca.replicate(theirs.mesh_ca)
            running = {other for other in self.clusters if self.serving(other)}
            unknown = running - (own.met - own.forgotten)
            reached = {other for other in unknown if self.reaches(datacenter, other)}
            own.forgotten -= {other for other in reached if self.reaches(other, datacenter)}
            own.met |= reached - own.forgotten
            return own

    def replicates(self, datacenter: str) -> bool:
        """Return whether a secondary replicates tokens and entries, for which it needs a valid token."""
        primary = self.primary(datacenter)
        token = self.token_in(datacenter, "replicationToken")
        return self.reaches(datacenter, primary) and token in self.store(primary).tokens

    def token_in(self, datacenter: str, key: str) -> str:
        """Return the token in the servers' configuration, from the cluster's Secret."""
        return self._secret(datacenter, self.values(datacenter).get("global", {}).get("acls", {}).get(key))

    def _own(self, datacenter: str) -> Store:
        volume = f"data-{self.namespace}-consul-server-0"
        claim = self.clusters[datacenter].held(Ref("PersistentVolumeClaim", volume, self.namespace))
        with self.lock:
            return self._stores[claim["metadata"]["uid"] if claim else datacenter]

    def _lacks(self, datacenter: str, workload: str) -> str:
        """Return why a workload is not ready, or an empty string.

        Gateways and mesh probes are not ready until Consul in their datacenter has their token.
        """
        if workload == "consul-server":
            return ""
        if not self.serving(datacenter):
            return "PodInitializing"
        values = self.values(datacenter).get("meshGateway", {})
        if self._is_official(datacenter) and workload != "mesh-probe":
            primary = self.primary(datacenter)
            if datacenter == primary:
                return ""
            self.clusters[primary].settle("Deployment", self.namespace, "consul-mesh-gateway")
            return "" if self.replicates(datacenter) else "PodInitializing"
        if workload == "mesh-probe":
            values = self.helms[datacenter].values("mesh-probe", self.namespace)
        token = self._secret(datacenter, values.get("aclToken"))
        return "" if token in self.store(datacenter).tokens else "PodInitializing"

    def _is_official(self, datacenter: str) -> bool:
        """Return whether the official chart is installed. Its components don't use meshkit's tokens."""
        return bool(self.values(datacenter).get("connectInject", {}).get("enabled"))

    def _answer(self, datacenter: str, pod: str, port: int, path: str) -> tuple[int, str] | None:
        """Return the response to a request to a mesh probe's port.

        The mesh probe's upstream ports return the response of another datacenter's mesh probe, if the mesh allows the
        request.
        """
        if port == AGENT_PORT:
            return self._agent(datacenter, path)
        values = self.helms[datacenter].values("mesh-probe", self.namespace)
        upstream = next((u for u in values.get("upstreams", ()) if u["port"] == port), None)
        if (
            upstream is None
            or not pod.startswith("mesh-probe")
            or not self._ready(datacenter, "Deployment", "mesh-probe")
        ):
            return None
        target, service = upstream["datacenter"], upstream["service"]
        if not self._mesh_path(datacenter, target) or not self._ready(target, "Deployment", "mesh-probe"):
            return None
        decided = find_matching_intention(
            intentions(list(self.store(target).entries.values())), values["service"], service
        )
        if decided is None or decided.action != "allow":
            return None
        return 200, json.dumps({"service": service, "datacenter": target})

    def _agent(self, datacenter: str, path: str) -> tuple[int, str]:
        """Return a page of the mesh probe's agent. The agent applies schedules immediately and has no results."""
        if path.startswith("/proxies"):
            return 200, "{}"
        if path.startswith("/outages"):
            return 200, json.dumps({"source": datacenter})
        if path.startswith("/results"):
            return 200, json.dumps({"source": datacenter, "windows": []})
        found = self.clusters[datacenter].held(Ref("ConfigMap", "mesh-probe-schedule", self.namespace))
        text = agent_schedule.read_document(found, agent_schedule.PROBES_KEY, "")
        schedule = {"digest": hashlib.sha256(text.encode()).hexdigest()[:12] if text else "", "rejected": {}}
        return 200, json.dumps({"schedule": schedule, "webhook": {}})

    def _mesh_path(self, source: str, target: str) -> bool:
        """Return whether both gateways are usable, in both directions of the link."""
        defaults = self.store(source).entries.get(("proxy-defaults", "global"), {})
        local = defaults.get("MeshGateway", {}).get("Mode") == "local"
        return local and self.gateway(source) and self.reaches(source, target)

    def gossip_keys(self, datacenter: str) -> list[str]:
        """Return the keys of a datacenter's servers, which read the Secret only if their volume is new."""
        own = self._own(datacenter)
        if not own.gossip_keys:
            own.gossip_keys.append(
                self._secret(datacenter, self.values(datacenter).get("global", {}).get("gossipEncryption"))
            )
        return own.gossip_keys

    def _share_gossip_keys(self, one: str, other: str) -> bool:
        ours, theirs = self.gossip_keys(one), self.gossip_keys(other)
        return ours[0] in theirs and theirs[0] in ours

    def _secret(self, datacenter: str, reference: Mapping[str, str] | None) -> str:
        if not reference:
            return ""
        found = self.clusters[datacenter].held(Ref("Secret", reference["secretName"], self.namespace))
        return decoded(found["data"].get(reference["secretKey"], "")) if found else ""

    def _ready(self, datacenter: str, kind: str, name: str) -> bool:
        found = self.clusters[datacenter].held(Ref(kind, name, self.namespace))
        return bool(found and found.get("status", {}).get("readyReplicas"))


_is_issued_by = cache(certs.is_issued_by)


@cache
def _read_dates(certificate: str) -> tuple[datetime, datetime]:
    info = certs.inspect(certificate)
    return info.not_before, info.not_after


@cache
def decoded(data: str) -> str:
    """Return a Secret's value as text."""
    return base64.b64decode(data).decode()
