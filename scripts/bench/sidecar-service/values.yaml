# The release's name is the service's name.
datacenter: dc1
# Let the official Consul chart inject the sidecar. Otherwise, this chart adds one and registers it in Consul's catalog.
inject: false
# The port to which the sidecar forwards requests. Change it if one of the extra containers answers them.
port: 8080
extraContainers: []
# Services that the pod calls, each through its own local port: [{service: web, datacenter: eks, port: 9000}]
upstreams: []
image: docker.io/envoyproxy/envoy:v1.39.6
imageConsul: docker.io/hashicorp/consul:2.1.1
imagePython: docker.io/library/python:3.13.17-slim-trixie
imagePullPolicy: IfNotPresent
# For registries that require credentials: [{name: SECRET}]
imagePullSecrets: []
# Nodes on which the pods may run, as in a pod's spec. Helm adds your labels to this selector.
nodeSelector: {kubernetes.io/os: linux}
tolerations: []
# Only without injection: the Service of the Consul servers, and Secrets in this release's namespace. The token needs permission
# to register the service, its sidecar and a node with the service's name.
serverHost: consul-server-api.consul
caCert: {secretName: "", secretKey: ca.crt}
aclToken: {secretName: "", secretKey: token}
resources:
  requests: {cpu: 20m, memory: 48Mi}
  limits: {memory: 256Mi}
