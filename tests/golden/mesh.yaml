# The desired state of a federation. Check it with: meshkit federate -f mesh.yaml --dry-run

# The federation's name, also for its secrets and certificates on this machine.
federation: mesh

# The datacenter that stores ACLs, intentions and defaults. The other datacenters replicate them.
primary: aks

# Kubernetes namespace for Consul in every cluster.
namespace: consul

# The Consul chart, which you can't change later: light (the default), official (with sidecar injection),
# or the directory or .tgz of either, relative to this file.
# chart: light
# Only for the official chart:
# chartVersion: 2.1.0
# chartRepo: oci://registry.example.com/charts

# A mirror for all images.
# imageRegistry: registry.example.com

# Resolve names under .consul, such as web.service.aks.consul, in all pods.
# dns: true

# Let teams share their Services with ServiceExport objects, by default in all namespaces except those of the system.
# serviceExports: true
# exportNamespaces: [shop, team-*]

# Install the read-only roles for on-call engineers and teams, and the observer through which they read the mesh.
# observer: true

# Machines and clusters that can only dial out, each with the datacenter to which it connects.
# sites: {warehouse: {via: aks}}

# Send requests for a service to other datacenters while its nearest instances are unavailable.
# failover: {backend: nearest}

# Consul servers per datacenter: 1, 3 or 5. With 3 servers, Consul tolerates the failure of one.
# By default, a new datacenter has 3 servers if its cluster has at least 3 nodes or an autoscaler, and otherwise 1.
# servers: 3

# Mesh gateways per datacenter (1 to 20, default: 2 with at least 2 nodes or an autoscaler) and their public port.
# gateways: 2
gatewayPort: 443

# Settings for the gateways' load balancers: private addresses (if the clouds' networks are connected), CIDRs that may
# connect, and additional annotations.
# gatewayInternal: true
# gatewaySourceRanges: [203.0.113.0/24]
# gatewayAnnotations: {service.beta.kubernetes.io/azure-load-balancer-internal-subnet: gateways}

# Serve the metrics of the mesh gateways and Consul servers to Prometheus. A change restarts both.
# metrics: true

# Datacenters by name (lowercase letters, digits, dashes), each with its kubeconfig context.
# One datacenter can also set namespace, servers, metrics, exportNamespaces and all keys that begin with "gateway".
datacenters:
  aks:
    context: aks
  prod:
    context: "arn:aws:eks:eu-west-1:1234:cluster/prod"
    # servers: 3
    # The address of this datacenter's gateways, if it differs from the load balancer's address.
    # gatewayAddress: mesh.example.com
    # Accept that all pods of this cluster can call exposed Services, if it doesn't enforce NetworkPolicies.
    # admitAllPods: true
    # Helm values for Consul. They override meshkit's values. Don't put secrets here.
    # values:
    #   server:
    #     storage: 20Gi
    # Helm values for the mesh probe.
    # probe:
    #   monitoring: {prometheusRule: {enabled: true}}
