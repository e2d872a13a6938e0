"""Create the command-line flags and configuration files of Kubernetes and containerd in a lab cluster."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path

from meshkit.base.kubernetes import REGION_LABEL, ZONE_LABEL
from meshkit.base.model.federation import CONSUL_VERSION_LABEL
from meshkit.lab import isolation, lab_images, lab_pki, toolchain
from meshkit.lab.lab_processes import run
from meshkit.lab.topology import Cluster, Node

DNS_HOST = "0.10"
"""Last two octets of the DNS Service's address."""


_SINGLE_INSTANCE = ("--leader-elect=false", "--secure-port=0")
"""Flags for a controller that runs only once, and whose health and metrics nothing reads."""

_STRICT_KUBELET = {
    "localStorageCapacityIsolation": True,
    "syncFrequency": "1m",
    # The default is a minute. A real kubelet notices a file that exists for seconds only by chance.
    "volumeStatsAggPeriod": "5s",
}
"""The settings with which a kubelet evicts pods and updates their files like one of a real cluster."""


def runtime_folder(node: Node) -> Path:
    """Return the folder for sockets and container state. Its path is short, because Linux limits socket paths."""
    return Path("/run/meshkit-lab") / node.name


def containerd_socket(node: Node) -> Path:
    """Return the path of containerd's socket."""
    return runtime_folder(node) / "containerd.sock"


def containerd_root(node: Node) -> Path:
    """Return the folder of containerd's images and snapshots."""
    return node.folder / "containerd"


def containerd_config(node: Node) -> Path:
    """Return the path of containerd's configuration file."""
    return node.folder / "containerd.toml"


def dns_address(cluster: Cluster) -> str:
    """Return the IP address of the DNS Service."""
    return f"{cluster.service_prefix}.{DNS_HOST}"


def get_labels(node: Node) -> dict[str, str]:
    """Return the labels that the lab sets on a node."""
    labels = {CONSUL_VERSION_LABEL: toolchain.get_consul_version()}
    return labels | ({ZONE_LABEL: node.zone, REGION_LABEL: node.cluster.name} if node.zone else {})


def get_provider_id(node: Node) -> str:
    """Return the ID from which meshkit detects the lab, and preflight detects support for load balancers."""
    return f"meshkit-lab://{node.name}"


def write_containerd(node: Node) -> None:
    """Write the configuration files of containerd and of the pod network."""
    folder = node.folder / "cni"
    folder.mkdir(exist_ok=True)
    (folder / "10-bridge.conflist").write_text(json.dumps(_pod_network(node), indent=1))
    runtime_folder(node).mkdir(parents=True, exist_ok=True)
    containerd_config(node).write_text(
        _CONTAINERD.format(
            root=containerd_root(node),
            state=runtime_folder(node) / "containerd",
            socket=containerd_socket(node),
            pause=lab_images.PAUSE,
            snapshotter=_snapshotter(node.folder),
            cni=folder,
        )
    )


def write_kubelet(node: Node, *, is_strict: bool = False) -> None:
    """Write the kubelet's configuration files. The configuration also works on machines with swap or cgroup v1."""
    (node.folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    folder = lab_pki.ensure_node(node)
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": str(node.cluster.folder / "pki" / "ca.crt")},
        },
        "authorization": {"mode": "Webhook"},
        "providerID": get_provider_id(node),
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": f"/{isolation.get_cgroup_name(node)}",
        "enforceNodeAllocatable": [],
        "failSwapOn": False,
        "failCgroupV1": False,
        "protectKernelDefaults": True,  # see isolation.py
        "clusterDNS": [dns_address(node.cluster)],
        "clusterDomain": "cluster.local",
        "containerRuntimeEndpoint": f"unix://{containerd_socket(node)}",
        "tlsCertFile": str(folder / "node.crt"),
        "tlsPrivateKeyFile": str(folder / "node.key"),
        "resolvConf": str(node.folder / "resolv.conf"),
        # Turn off evictions. For them, the kubelet would read the open files of all processes every 10 s.
        "evictionHard": {"memory.available": "0%"},
        # Images are imported from archives, so the node can't pull them again.
        "imageGCHighThresholdPercent": 100,
        "localStorageCapacityIsolation": False,
        # In /var/log/pods, kubelets on the same machine would delete each other's logs.
        "podLogsDir": str(node.folder / "podlogs"),
        "volumePluginDir": str(node.folder / "plugins"),
        "syncFrequency": "10s",
        "nodeStatusUpdateFrequency": "10s",
        **(_STRICT_KUBELET if is_strict else {}),
    }
    (node.folder / "kubelet.json").write_text(json.dumps(settings, indent=1))


def has_strict_kubelet(node: Node) -> bool:
    """Return whether the configuration file of a node's kubelet has the settings of the strict profile."""
    settings = json.loads((node.folder / "kubelet.json").read_text())
    return all(settings.get(key) == value for key, value in _STRICT_KUBELET.items())


def _etcd(cluster: Cluster) -> list[str]:
    return [
        f"--data-dir={cluster.folder / 'etcd'}",
        "--listen-client-urls=http://127.0.0.1:2379",
        "--advertise-client-urls=http://127.0.0.1:2379",
        "--listen-peer-urls=http://127.0.0.1:2380",
        "--log-level=warn",
        "--unsafe-no-fsync",  # faster, and a lab's data may be lost
    ]


def _apiserver(cluster: Cluster) -> list[str]:
    keys = cluster.folder / "pki"
    return [
        "--etcd-servers=http://127.0.0.1:2379",
        f"--service-cluster-ip-range={cluster.service_cidr}",
        "--secure-port=6443",
        f"--advertise-address={cluster.address}",
        f"--tls-cert-file={keys / 'api.crt'}",
        f"--tls-private-key-file={keys / 'api.key'}",
        f"--client-ca-file={keys / 'ca.crt'}",
        f"--service-account-key-file={keys / 'sa.pub'}",
        f"--service-account-signing-key-file={keys / 'sa.key'}",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--authorization-mode=Node,RBAC",
        "--enable-admission-plugins=NodeRestriction",
        f"--kubelet-client-certificate={keys / 'admin.crt'}",
        f"--kubelet-client-key={keys / 'admin.key'}",
        "--kubelet-preferred-address-types=InternalIP",
        "--allow-privileged=true",
        # Without a node in its namespace, the API server can't use the cluster IPs of webhooks.
        *(["--enable-aggregator-routing=true"] if cluster.has_zones else []),
        # A lab has few clients, and nothing reads these metrics.
        "--enable-priority-and-fairness=false",
        "--etcd-count-metric-poll-period=0",
        "--etcd-db-metric-poll-interval=0",
    ]


def _controller_manager(cluster: Cluster) -> list[str]:
    keys = cluster.folder / "pki"
    return [
        f"--kubeconfig={lab_pki.write_kubeconfig(cluster)}",
        f"--service-account-private-key-file={keys / 'sa.key'}",
        f"--root-ca-file={keys / 'ca.crt'}",
        f"--cluster-cidr={cluster.pod_cidr}",
        "--allocate-node-cidrs=true",
        f"--cluster-signing-cert-file={keys / 'ca.crt'}",
        f"--cluster-signing-key-file={keys / 'ca.key'}",
        *_SINGLE_INSTANCE,
        # All controllers share one client, which the default of 20 requests per second would slow down.
        "--kube-api-qps=200",
        "--kube-api-burst=400",
        # A busy machine must not make the only node unready.
        *([] if cluster.has_zones else ["--node-monitor-grace-period=10m"]),
    ]


def _scheduler(cluster: Cluster) -> list[str]:
    return [
        f"--kubeconfig={lab_pki.write_kubeconfig(cluster)}",
        *_SINGLE_INSTANCE,
        # A busy scheduler can miss that a pod's volume claim was bound. By default, it tries again after 5 minutes.
        "--pod-max-in-unschedulable-pods-duration=5s",
    ]


def _kubelet(node: Node) -> list[str]:
    return [
        f"--config={node.folder / 'kubelet.json'}",
        f"--kubeconfig={lab_pki.write_node_kubeconfig(node)}",
        f"--root-dir={node.folder / 'kubelet'}",
        f"--hostname-override={node.name}",
        f"--node-ip={node.address}",
        f"--node-labels={','.join(f'{key}={value}' for key, value in get_labels(node).items())}",
        "--housekeeping-interval=5m",  # nothing reads the containers' statistics
    ]


def _proxy(node: Node) -> list[str]:
    return [
        f"--kubeconfig={lab_pki.write_kubeconfig(node.cluster)}",
        f"--hostname-override={node.name}",
        f"--cluster-cidr={node.cluster.pod_cidr}",
        "--proxy-mode=iptables",
        "--conntrack-max-per-core=0",  # the limit applies to the whole machine, so don't change it
        "--iptables-min-sync-period=100ms",
    ]


CONTROL_PLANE_FLAGS: Mapping[str, Callable[[Cluster], list[str]]] = {
    "etcd": _etcd,
    "kube-apiserver": _apiserver,
    "kube-controller-manager": _controller_manager,
    "kube-scheduler": _scheduler,
}
"""A function for each component of the control plane that returns its command-line flags."""

NODE_FLAGS: Mapping[str, Callable[[Node], list[str]]] = {"kubelet": _kubelet, "kube-proxy": _proxy}


def _pod_network(node: Node) -> dict[str, object]:
    ranges = [[{"subnet": node.pod_cidr}]]
    bridge = {
        "type": "bridge",
        "bridge": "cni0",
        "isGateway": True,
        "ipMasq": not node.cluster.has_zones,  # it would also hide the addresses of pods from other nodes
        "hairpinMode": True,
        "ipam": {
            "type": "host-local",
            "dataDir": str(runtime_folder(node) / "ipam"),
            "ranges": ranges,
            "routes": [{"dst": "0.0.0.0/0"}],
        },
    }
    ports = {"type": "portmap", "capabilities": {"portMappings": True}}
    return {"cniVersion": "0.4.0", "name": "pod", "plugins": [bridge, ports]}


def _snapshotter(folder: Path) -> str:
    """Return the name of containerd's snapshotter: ``native`` if the folder is on an overlay, else ``overlayfs``."""
    file_system = run("stat", "--file-system", "--format=%T", folder).strip()
    return "native" if file_system == "overlayfs" else "overlayfs"


# restrict_oom_score_adj: without CAP_SYS_RESOURCE, runc fails with "can't get final child's PID from pipe: EOF".
# netns_mounts_under_state_dir: "lab down" deletes the pods' network namespaces with the node's folder.
_CONTAINERD = """version = 2
root = "{root}"
state = "{state}"
[grpc]
  address = "{socket}"
[plugins."io.containerd.internal.v1.opt"]
  path = "{root}/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{pause}"
  restrict_oom_score_adj = true
  netns_mounts_under_state_dir = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "{cni}"
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "{snapshotter}"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
      [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
        SystemdCgroup = false
"""
