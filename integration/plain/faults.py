"""Break paths in ways that need more than one step. Each function returns the arguments of the trace."""

from __future__ import annotations

from plain import application as app
from plain import proxies
from plain.world import HERE, SPACE, THERE, container, wait

from fakes.servers import CertificateFiles
from meshkit.base.kubernetes import get_value

DNS = {"ports": [{"port": 53, "protocol": "UDP"}]}


def url(w, target=app.HTTP, **spec):
    return f"http://{w.service(target, **spec)}"


def tls(w, target=app.TLS):
    address, *more = w.remote(target)
    return address.replace("http", "https"), *more


def dns_down(w):
    scale = (HERE, "-n", "kube-system", "scale", "deployment/coredns")

    def is_down():
        return "kube-dns:dns-udp has no endpoints" in w.on_node(HERE, "iptables-save")

    w.undo.callback(wait, lambda: not is_down(), "CoreDNS")
    w.undo.callback(w.lab.kubectl, *scale, "--replicas=1")
    w.lab.kubectl(*scale, "--replicas=0")
    wait(is_down, "the end of CoreDNS")
    return url(w)


def host_network(w, policy="ClusterFirst"):
    w.allow_privileges()
    w.client(hostNetwork=True, dnsPolicy=policy)
    return url(w)


def stale_host_alias(w):
    name = w.service()
    w.client(hostAliases=[{"ip": w.address("client"), "hostnames": [name]}])
    return f"http://{name}"


def firewall(w):
    name, port = w.balancer()
    w.filter(THERE, "prerouting", f"tcp dport {port} drop")
    return f"{THERE}/{SPACE}/{name}"


def data_filter(w, target, action):
    name, port = w.balancer(target)
    w.filter(THERE, "prerouting", f"tcp dport {port} tcp flags & psh == psh {action}")
    return f"{THERE}/{SPACE}/{name}"


def no_masquerading(w):
    w.filter(
        HERE, "postrouting", f"oifname wan0 ip saddr {w.address('client')} snat to ip saddr", kind="nat", priority=80
    )
    return w.remote()


def replies_dropped(w):
    name, port = w.balancer()
    w.filter(HERE, "prerouting", f"tcp sport {port} drop")
    return f"{THERE}/{SPACE}/{name}"


def forget_idle(w, port, action):
    """Let the source's node forget connections after 3 idle seconds, and apply an action to their later packets."""
    short = "ct timeout short { protocol tcp; l3proto ip; policy = { established: 3 }; }"
    match = f"tcp dport {port} ct state new"
    rules = f"{match} tcp flags & syn == 0 {action}", f'{match} ct timeout set "short"'
    w.filter(HERE, "prerouting", *rules, objects=short)


def idle_timeout(w):
    name, port = w.balancer()
    forget_idle(w, port, "drop")
    return f"{THERE}/{SPACE}/{name}", "--idle", "5s"


def few_snat_ports(w, count):
    name, port = w.balancer()
    w.filter(HERE, "postrouting", f"tcp dport {port} masquerade to :40001-{40_000 + count}", kind="nat", priority=80)
    return f"{THERE}/{SPACE}/{name}"


def few_local_ports(w):
    w.client(securityContext={"sysctls": [{"name": "net.ipv4.ip_local_port_range", "value": "40000 40009"}]})
    return f"http://{w.address()}:8080"


def lossy(w):
    name, port = w.balancer()
    w.filter(THERE, "prerouting", f"tcp dport {port} tcp flags syn numgen inc mod 5 == 4 drop")
    return f"{THERE}/{SPACE}/{name}"


def tls_name_filter(w):
    port = w.balancer(app.TLS)[1]
    w.client(hostAliases=[{"ip": w.nodes[THERE].address, "hostnames": ["blocked.test"]}])
    rule = f"FORWARD -t mangle -p tcp --dport {port} -m string --algo bm --string blocked.test -j DROP".split()
    w.on_node(HERE, "iptables", "-I", *rule)
    w.undo.callback(w.on_node, HERE, "iptables", "-D", *rule)
    return f"https://blocked.test:{port}"


def other_authority(w):
    return *tls(w), "--ca-file", str(CertificateFiles(w.folder, "other").certificate)


def external_local(w):
    name, _ = w.balancer(selector=None, endpoints=0, externalTrafficPolicy="Local")
    w.endpoint(name, w.address(at=THERE), THERE, "another-node")
    return f"{THERE}/{SPACE}/{name}"


def own_endpoint(w, pod="server", node=None, **spec):
    name = w.service(selector=None, endpoints=0, **spec)
    w.endpoint(name, w.address(pod) if pod else unused_address(w), node=node)
    return f"http://{name}"


def unused_address(w):
    return w.nodes[HERE].pod_cidr.replace("0/16", "254")


def stale_kube_proxy(w):
    """Leave a rule for a pod that no longer serves. Pausing kube-proxy would outlast a killed test."""
    name = w.service()
    address = w.get("Service", name)["spec"]["clusterIP"]
    w.filter(HERE, "prerouting", f"ip daddr {address} dnat to {unused_address(w)}", kind="nat")
    return f"http://{name}"


def scaled_to_zero(w):
    template = {"metadata": {"labels": {"app": "idle"}}, "spec": {"containers": [container()]}}
    spec = {"replicas": 0, "selector": {"matchLabels": {"app": "idle"}}, "template": template}
    w.create("apps/v1", "Deployment", "idle", spec=spec)
    return url(w, app="idle", endpoints=0)


def closing_server(w):
    return w.server(default="close", ports=[])


def crashing(w):
    name = w.pod(
        containers=[container(command=["false"], readinessProbe={"tcpSocket": {"port": 1}})], until=_has_started
    )
    return url(w, app=name, endpoints=0)


def _has_started(pod):
    return get_value(pod, "status.phase") == "Running"


def unready_member(w):
    """Return the name of a pod in a headless Service, as in a StatefulSet."""
    name = w.service(app="db", clusterIP="None")
    w.pod(app="db", hostname="db-0", subdomain=name, readinessGates=[{"conditionType": "a/b"}], until=_has_started)
    return f"db-0.{name}.{SPACE}.svc.cluster.local:5432"


def sidecar_not_ready(w):
    w.client(
        containers=[container(), container("linkerd-proxy", readinessProbe={"tcpSocket": {"port": 1}})],
        until=_has_started,
    )
    return "http://127.0.0.1:4140"


def strict_mtls(w):
    w.define("security.istio.io", "v1beta1", "PeerAuthentication", "peerauthentications")
    w.create("security.istio.io/v1beta1", "PeerAuthentication", spec={"mtls": {"mode": "STRICT"}})
    return url(w, app.RESETTING, app=w.server(sidecars=[container("istio-proxy")]))


def registry_only(w):
    w.define("networking.istio.io", "v1beta1", "Sidecar", "sidecars")
    w.create("networking.istio.io/v1beta1", "Sidecar", spec={"outboundTrafficPolicy": {"mode": "REGISTRY_ONLY"}})
    proxies.use_sidecar(w, status=502)
    return w.remote()


def other_policy_kind(w):
    w.define("cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies")
    w.create("cilium.io/v2", "CiliumNetworkPolicy", spec={"endpointSelector": {}, "ingress": [{}], "egress": [{}]})
    w.policy("server", ingress=[])
    return url(w)


def use_proxy(w, port=app.FORWARD_PROXY, **more):
    w.client({"HTTP_PROXY": f"http://user:canary-password@{w.address()}:{port}", **more})


def allow_block(w, cidr):
    w.policy("server", THERE, ingress=[{"from": [{"ipBlock": {"cidr": cidr}}]}])


def alias(w, name):
    return f"http://{w.create('v1', 'Service', spec={'type': 'ExternalName', 'externalName': name})}"


def black_hole(w):
    """Drop packets that are larger than any MTU that the nodes learned in earlier tests."""
    w.link(mtu=1000, mtu_blackhole=True)


def many_addresses(w):
    """Return a name whose addresses don't fit into a response over UDP."""
    name = w.service(clusterIP="None", selector=None)
    endpoints = [{"addresses": [w.nodes[HERE].pod_cidr.replace("0/16", str(host))]} for host in range(200, 250)]
    body = {"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints}
    w.create("discovery.k8s.io/v1", "EndpointSlice", labels={"kubernetes.io/service-name": name}, **body)
    lookup = (
        "-n",
        SPACE,
        "exec",
        "server",
        "--",
        "python3",
        "-c",
        f"import socket; print(socket.gethostbyname('{name}'))",
    )
    wait(lambda: w.lab.kubectl(HERE, *lookup, check=False), "the DNS records")
    return f"http://{name}"
