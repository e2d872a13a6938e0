# If false, the pod contains only the agent, which needs no Consul and answers other agents on port 9180.
mesh: true
# Name of the service in the mesh. Each datacenter needs its own, so that intentions can distinguish them.
service: mesh-probe
datacenter: dc1
# Prefix of the Consul chart's objects in the same namespace.
consulName: consul
image: docker.io/envoyproxy/envoy:v1.39.6
imageConsul: docker.io/hashicorp/consul:2.1.1
# Image for the agent and the keeper, which need only Python 3.11 or later.
imagePython: docker.io/library/python:3.13.17-slim-trixie
imagePullPolicy: IfNotPresent
# For registries that require credentials: [{name: SECRET}]
imagePullSecrets: []
# Nodes on which the pods may run, as in a pod's spec. Helm adds your labels to this selector.
nodeSelector: {kubernetes.io/os: linux}
tolerations: []
logLevel: warning
caCert: {secretName: "", secretKey: tls.crt}
# Needs permission to register the service, its sidecar and the node "mesh-probe".
aclToken: {secretName: "", secretKey: token}
# Services that this pod can reach through its sidecar, each with its own port from 9101 to 9199:
#   - {service: mesh-probe-eks, datacenter: eks, port: 9101}
upstreams: []
# Annotations for the pod, as a YAML string.
annotations: ""
networkPolicies:
  enabled: true
# For each of the two Envoys.
resources:
  requests: {cpu: 20m, memory: 48Mi}
  limits: {memory: 256Mi}
# Runs scheduled probes, stores the results in this cluster and serves them on port 9100.
agent:
  enabled: true
  # ConfigMap with the program in the key agent.zip: mesh-probe-agent-<first 12 digits of the SHA-256 of its files>
  archive: ""
  # Name of the federation, which is a label of all metrics.
  federation: ""
  # Allow path probes, which send raw packets. The agent then runs as root with NET_RAW and no other capability.
  netRaw: false
  # Number and size in bytes of the ConfigMaps for results, from mesh-probe-results-0. New results replace the oldest.
  # The agent also merges results into windows of 15 minutes and 6 hours, which by default need about twice as much space each.
  results: {segments: 8, segmentBytes: 131072}
  # Push metrics with OTLP over HTTP, if you don't use Prometheus: http://collector.monitoring:4318
  otlp: {endpoint: "", intervalSeconds: 60}
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    # While the agent replaces a schedule of 15 MiB, it takes up to 300 MiB.
    limits: {memory: 512Mi}
# Renews the Consul servers' certificates and repairs the mesh between commands, in the Deployment mesh-keeper.
keeper:
  enabled: true
  # ConfigMap with the program in the key keeper.zip. Without it, the chart installs no keeper.
  archive: ""
  # Name of the primary datacenter.
  primary: ""
  gateway:
    # Report if Consul advertises another address than that of the Service meshkit-mesh-gateway.
    followService: false
    # Repair the registration of the light chart's gateways with their token. Otherwise, only read with the probe's token.
    registers: false
    aclToken: {secretName: "", secretKey: token}
  resources:
    requests: {cpu: 20m, memory: 32Mi}
    limits: {memory: 128Mi}
monitoring:
  # Add annotations by which Prometheus finds pods, unless there is a ServiceMonitor.
  # If false, the settings below have no effect.
  enabled: true
  # Namespaces whose pods may connect to the agent's port 9100, in addition to kube-system.
  namespaces: [monitoring]
  # These need the Prometheus operator. Set the labels that its Prometheus selects.
  # serviceMonitor also creates PodMonitors for the proxies of exposures, and for the gateways and servers below.
  serviceMonitor: {enabled: false, intervalSeconds: 30, labels: {}}
  prometheusRule: {enabled: false, labels: {}}
  # Create a ConfigMap with a dashboard for Grafana's sidecar.
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}}
  # Whether the Consul chart's gateways and servers have metrics. meshkit derives these values from global.metrics.
  consul:
    gateways: false
    servers: false
    # The token with which Prometheus reads the metrics of the official chart's servers. The light chart needs none.
    serverToken: {secretName: "", secretKey: token}
  # Limits for alerts.
  thresholds:
    # Time for which a problem must last before an alert fires, such as 10m.
    down: 2m
    # Period over which loss and latency are calculated.
    window: 5m
    # Maximum 99th percentile of the round-trip time between clusters in seconds, and maximum share of failed probes.
    latencySeconds: 0.5
    loss: 0.01
    # Objective for the percentage of successful probes, for the alerts on the error budget.
    slo: 99.9
