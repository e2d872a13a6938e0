---
# Source: consul/templates/network-policies.yaml
# These policies limit only incoming connections, because the addresses of other clouds' gateways are not known in advance.
# The kubelet's probes and port forwards come from the pod's own node, which is always allowed.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: consul-server
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  podSelector:
    matchLabels:
      app: consul
      component: server
      release: consul
  policyTypes: [Ingress]
  ingress:
    # Gateways forward all traffic from other datacenters to the RPC port, including gossip.
    - from:
        - podSelector:
            matchLabels:
              app: consul
              component: mesh-gateway
              release: consul
        - podSelector:
            matchLabels:
              app: consul
              meshkit.dev/draining: "true"
              release: consul
      ports:
        - {port: 8300, protocol: TCP}
    # Raft and gossip between this datacenter's servers.
    - from:
        - podSelector:
            matchLabels:
              app: consul
              component: server
              release: consul
      ports:
        - {port: 8300, protocol: TCP}
        - {port: 8301, protocol: TCP}
        - {port: 8301, protocol: UDP}
        - {port: 8302, protocol: TCP}
        - {port: 8302, protocol: UDP}
    # The API and xDS. Clients in other namespaces need another policy, which meshkit writes for its proxies.
    - from:
        - podSelector: {}
      ports:
        - {port: 8501, protocol: TCP}
        - {port: 8503, protocol: TCP}
    # All pods may use DNS.
    - from:
        - namespaceSelector: {}
      ports:
        - {port: 8600, protocol: TCP}
        - {port: 8600, protocol: UDP}
---
# Source: consul/templates/network-policies.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: consul-mesh-gateway
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  podSelector:
    matchLabels:
      app: consul
      component: mesh-gateway
      release: consul
  policyTypes: [Ingress]
  ingress:
    # Anyone may connect, because Envoy requires a certificate of the mesh.
    - ports:
        - {port: 8443, protocol: TCP}
---
# Source: consul/templates/network-policies.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: consul-mesh-gateway-draining
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  podSelector:
    matchLabels:
      app: consul
      meshkit.dev/draining: "true"
      release: consul
  policyTypes: [Ingress]
  ingress:
    # Anyone may connect, because Envoy requires a certificate of the mesh.
    - ports:
        - {port: 8443, protocol: TCP}
---
# Source: consul/templates/disruption-budget.yaml
# For a single server, a budget would only block node drains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: consul-server
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  # Keep a majority, so 1 of 3 or 2 of 5 servers may be unavailable.
  maxUnavailable: 1
  selector:
    matchLabels:
      app: consul
      component: server
      release: consul
---
# Source: consul/templates/disruption-budget.yaml
# During a drain, each gateway is evicted after the replacement of the previous one is ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: consul-mesh-gateway
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  maxUnavailable: 1
  # Otherwise, two unready gateways would block the drains of their nodes.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app: consul
      component: mesh-gateway
      release: consul
---
# Source: consul/templates/accounts.yaml
# Neither servers nor gateways use the Kubernetes API.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: consul-server
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
automountServiceAccountToken: false
---
# Source: consul/templates/accounts.yaml
# Neither servers nor gateways use the Kubernetes API.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: consul-mesh-gateway
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
automountServiceAccountToken: false
---
# Source: consul/templates/mesh-gateway.yaml
# One registration for all replicas, because they share the Service's address and the public address.
apiVersion: v1
kind: ConfigMap
metadata:
  name: consul-mesh-gateway
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
data:
  registration.json: |
    {
      "Address": "@LAN_ADDRESS@",
      "Node": "consul-mesh-gateway",
      "Service": {
        "Address": "@LAN_ADDRESS@",
        "ID": "mesh-gateway",
        "Kind": "mesh-gateway",
        "Meta": {
          "consul-wan-federation": "1"
        },
        "Port": 443,
        "Proxy": {
          "Config": {
            "connect_timeout_ms": 1000,
            "envoy_gateway_bind_addresses": {
              "all-interfaces": {
                "address": "0.0.0.0",
                "port": 8443
              }
            },
            "envoy_gateway_no_default_bind": true
          }
        },
        "Service": "mesh-gateway",
        "TaggedAddresses": {
          "lan": {
            "Address": "@LAN_ADDRESS@",
            "Port": 443
          },
          "wan": {
            "Address": "192.0.2.2",
            "Port": 443
          }
        }
      }
    }
  spare.json: '{"Address":"@LAN_ADDRESS@","Node":"consul-mesh-gateway","Service":{"ID":"spare-@NUMBER@","Kind":"ingress-gateway","Port":443,"Service":"mesh-gateway"}}'
  spare-entries: "24"
  # For meshkit's keeper, which also reads the keys above.
  follow-service: "true"
  primary-gateways: "192.0.2.1:443"
  gateway.sh: SCRIPT
  bootstrap.sh: SCRIPT
  drain.sh: SCRIPT
  limits.sh: SCRIPT
---
# Source: consul/templates/server-config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: consul-server-config
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
data:
  server.json: |
    {
      "acl": {
        "default_policy": "deny",
        "down_policy": "extend-cache",
        "enable_token_persistence": false,
        "enable_token_replication": true,
        "enabled": true
      },
      "auto_reload_config": true,
      "autopilot": {
        "min_quorum": 3
      },
      "bind_addr": "0.0.0.0",
      "bootstrap_expect": 3,
      "client_addr": "0.0.0.0",
      "connect": {
        "enable_mesh_gateway_wan_federation": true,
        "enabled": true
      },
      "data_dir": "/consul/data",
      "datacenter": "eks",
      "disable_update_check": true,
      "dns_config": {
        "allow_stale": true,
        "node_ttl": "5s",
        "service_ttl": {
          "*": "5s"
        }
      },
      "domain": "consul",
      "http_config": {
        "block_endpoints": [
          "/v1/acl/bootstrap"
        ]
      },
      "leave_on_terminate": false,
      "log_level": "info",
      "performance": {
        "raft_multiplier": 1
      },
      "ports": {
        "dns": 8600,
        "grpc": -1,
        "grpc_tls": 8503,
        "http": -1,
        "https": 8501,
        "serf_lan": 8301,
        "serf_wan": 8302,
        "server": 8300
      },
      "primary_datacenter": "aks",
      "primary_gateways": [
        "192.0.2.1:443",
        "consul-primary-relay.consul.svc:8443"
      ],
      "primary_gateways_interval": "1s",
      "reconnect_timeout_wan": "87600h",
      "recursors": [],
      "retry_interval": "1s",
      "retry_interval_wan": "250ms",
      "server": true,
      "tls": {
        "defaults": {
          "ca_file": "/consul/tls/ca/ca.crt",
          "cert_file": "/consul/tls/server/tls.crt",
          "key_file": "/consul/tls/server/tls.key",
          "verify_outgoing": true
        },
        "internal_rpc": {
          "verify_incoming": true,
          "verify_server_hostname": true
        }
      }
    }
  server.sh: SCRIPT
  caught-up.sh: |
    # Succeed if this server has the leader's intentions. A restarted server replays its log, and would meanwhile send old
    # intentions to sidecars. So it must not join its Services before that.
    set -eu
    port=${1:-8501}

    read_index() { # read_index MODE: print the index of the last change to config entries
      # The default token may not exist yet. The request contains no secret, and must work with an expired certificate.
      curl --silent --show-error --fail --insecure --noproxy '*' --max-time 5 --output /dev/null --dump-header - \
        --header 'X-Consul-Token: anonymous' "https://127.0.0.1:$port/v1/config/service-intentions?$1" |
        sed -n 's/^[Xx]-[Cc]onsul-[Ii]ndex: *\([0-9]*\).*/\1/p'
    }

    leader=$(read_index consistent)
    if [ -z "$leader" ]; then
      echo "no leader has replayed its log yet"
      exit 1
    fi
    own=$(read_index stale)
    if [ "${own:-0}" -lt "$leader" ]; then
      echo "this server has not replayed its log up to index $leader yet"
      exit 1
    fi
---
# Source: consul/templates/services.yaml
# A headless Service, so that servers can join each other by name before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: consul-server
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: consul
    component: server
    release: consul
  ports:
    - {name: https, port: 8501, targetPort: 8501}
    - {name: grpc-tls, port: 8503, targetPort: 8503}
    - {name: server, port: 8300, targetPort: 8300}
    - {name: serflan-tcp, port: 8301, targetPort: 8301}
    - {name: serflan-udp, port: 8301, targetPort: 8301, protocol: UDP}
---
# Source: consul/templates/services.yaml
# A stable address for proxies, because a pod's address changes when it restarts. A single server also advertises this address
# to the WAN pool, and sends its own answers to gossip queries there, for example when the gossip key is replaced.
apiVersion: v1
kind: Service
metadata:
  name: consul-server-api
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  # AKS's Deployment Safeguards refuse a selector that another Service with these ports has.
  selector: {app: consul, component: server}
  ports:
    - {name: https, port: 8501, targetPort: 8501}
    - {name: grpc-tls, port: 8503, targetPort: 8503}
    - {name: serfwan-udp, port: 8302, targetPort: 8302, protocol: UDP}
---
# Source: consul/templates/services.yaml
# The keeper is from the chart mesh-probe. Until it runs, this Service refuses connections, which is faster than a failing
# DNS query.
apiVersion: v1
kind: Service
metadata:
  name: consul-primary-relay
  namespace: consul
  labels:
    app: consul
    component: primary-relay
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  selector: {app: mesh-keeper}
  # The keeper's readiness is about certificates.
  publishNotReadyAddresses: true
  ports:
    - {name: relay, port: 8443, targetPort: 8443}
---
# Source: consul/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: consul-dns
  namespace: consul
  labels:
    app: consul
    component: dns
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  type: ClusterIP
  selector:
    app: consul
    component: server
    release: consul
  ports:
    - {name: dns-tcp, port: 53, targetPort: 8600}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
---
# Source: consul/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: consul-mesh-gateway
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  type: ClusterIP
  selector:
    app: consul
    component: mesh-gateway
    release: consul
  ports:
    - {name: gateway, port: 443, targetPort: 8443}
---
# Source: consul/templates/services.yaml
# The proxies of exposed Services check each gateway pod, and bypass the other Services while a pod's node is lost.
apiVersion: v1
kind: Service
metadata:
  name: consul-mesh-gateway-pods
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  clusterIP: None
  # AKS's Deployment Safeguards refuse a selector that another Service has.
  selector:
    app: consul
    component: mesh-gateway
    release: consul
    heritage: Helm
  ports:
    - {name: gateway, port: 8443, targetPort: 8443}
---
# Source: consul/templates/mesh-gateway.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: consul-mesh-gateway
  namespace: consul
  labels:
    app: consul
    component: mesh-gateway
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  replicas: 2
  strategy:
    # Start a new gateway before stopping an old one.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      app: consul
      component: mesh-gateway
      release: consul
  template:
    metadata:
      labels:
        app: consul
        component: mesh-gateway
        release: consul
        heritage: Helm
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: "disabled"
        consul.hashicorp.com/config-checksum: CHECKSUM
    spec:
      serviceAccountName: consul-mesh-gateway
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 80
      securityContext:
        runAsNonRoot: true
        runAsUser: 100
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        podAntiAffinity:
          # Not required, so that a cluster with one node can run all pods.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: consul
                    component: mesh-gateway
                    release: consul
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app: consul
                    component: mesh-gateway
                    release: consul
      initContainers:
        - name: register
          image: docker.io/hashicorp/consul:2.1.1
          imagePullPolicy: IfNotPresent
          command: [/bin/sh, /config/gateway.sh]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # The kubelet sets this variable for the Service of the same name, which must exist before the pod.
            - {name: LAN_ADDRESS, value: "$(CONSUL_MESH_GATEWAY_SERVICE_HOST)"}
            - {name: WAN_ADDRESS, value: "192.0.2.2:443"}
            - {name: READY_PORT, value: "20200"}
            - {name: PROXY_ID, value: mesh-gateway}
            - {name: NODE_NAME, value: consul-mesh-gateway}
            - {name: SERVER_HOST, value: consul-server-api}
            - {name: CONSUL_CACERT, value: /consul/tls/ca/ca.crt}
            - {name: CONSUL_TLS_SERVER_NAME, value: server.eks.consul}
            - {name: CONSUL_HTTP_TOKEN_FILE, value: /secrets/token/value}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: addresses, mountPath: /addresses, readOnly: true}
            - {name: envoy, mountPath: /envoy}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: token, mountPath: /secrets/token, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: mesh-gateway
          image: docker.io/envoyproxy/envoy:v1.39.6
          imagePullPolicy: IfNotPresent
          command: [/usr/local/bin/envoy]
          args:
            - --config-path
            - /envoy/bootstrap.yaml
            - --concurrency
            - "2"
            - --log-level
            - info
            - --disable-hot-restart
            - --config-yaml
            - |
              cluster_manager:
                upstream_bind_config:
                  socket_options:
                  - description: SO_KEEPALIVE
                    int_value: 1
                    level: 1
                    name: 9
                  - description: TCP_NOTSENT_LOWAT
                    int_value: 1048576
                    level: 6
                    name: 25
              layered_runtime:
                layers:
                - name: resets
                  static_layer:
                    envoy.reloadable_features.propagate_upstream_rst_through_tunneled_tcp_proxy: false
                - admin_layer: {}
                  name: admin
              overload_manager:
                loadshed_points:
                - name: envoy.load_shed_points.tcp_listener_accept
                  triggers:
                  - name: envoy.resource_monitors.fixed_heap
                    threshold:
                      value: 0.5
                refresh_interval: 0.1s
                resource_monitors:
                - name: envoy.resource_monitors.fixed_heap
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig
                    max_heap_size_bytes: $(MEMORY_LIMIT)
              static_resources:
                listeners:
                - address:
                    socket_address:
                      address: 0.0.0.0
                      port_value: 8443
                  filter_chains:
                  - filters:
                    - name: envoy.filters.network.set_filter_state
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
                        on_new_connection:
                        - format_string:
                            text_format_source:
                              inline_string: '%CEL(connection.requested_server_name.matches(''(?:^|[.])(eks[.]internal[.][^.]+|server[.]eks)[.]consul$'')
                                ? connection.requested_server_name : re.extract(connection.requested_server_name,
                                ''(?:^|[.])(([^.]+[.]internal|server)[.][^.]+[.]consul)$'', r''\1''))%'
                          object_key: envoy.tcp_proxy.cluster
                        - format_string:
                            text_format_source:
                              inline_string: '%CONNECTION_ID%'
                          object_key: envoy.network.upstream_server_name
                    - name: envoy.filters.network.tcp_proxy
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                        cluster: none
                        idle_timeout: 0s
                        max_connect_attempts: 5
                        stat_prefix: mesh_gateway_local.all-interfaces
                  listener_filters:
                  - name: envoy.filters.listener.tls_inspector
                    typed_config:
                      '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
                  name: all-interfaces:0.0.0.0:8443
                  per_connection_buffer_limit_bytes: 65536
                  socket_options:
                  - description: SO_KEEPALIVE
                    int_value: 1
                    level: 1
                    name: 9
                  - description: TCP_KEEPIDLE
                    int_value: 60
                    level: 6
                    name: 4
                  - description: TCP_KEEPINTVL
                    int_value: 15
                    level: 6
                    name: 5
                  - description: TCP_KEEPCNT
                    int_value: 4
                    level: 6
                    name: 6
                  - description: TCP_NOTSENT_LOWAT
                    int_value: 1048576
                    level: 6
                    name: 25
              stats_config:
                stats_tags:
                - fixed_value: mesh-gateway
                  tag_name: local_cluster
                - fixed_value: mesh-gateway
                  tag_name: consul.source.service
                - fixed_value: default
                  tag_name: consul.source.namespace
                - fixed_value: default
                  tag_name: consul.source.partition
                - fixed_value: eks
                  tag_name: consul.source.datacenter
                - regex: ^cluster\.((?:([^.]+)\.)?[^.]+\.default\.[^.]+\.internal\.[^.]+\.consul\.)
                  tag_name: consul.destination.service_subset
                - regex: ^cluster\.((?:[^.]+\.)?([^.]+)\.default\.[^.]+\.internal\.[^.]+\.consul\.)
                  tag_name: consul.destination.service
                - regex: ^cluster\.(.+\.(default)\.[^.]+\.internal\.[^.]+\.consul\.)
                  tag_name: consul.destination.namespace
                - regex: ^cluster\.(.+\.default\.([^.]+)\.internal\.[^.]+\.consul\.)
                  tag_name: consul.destination.datacenter
                - regex: ^cluster\.((.+\.default\.[^.]+)\.internal\.[^.]+\.consul\.)
                  tag_name: consul.destination.target
                - regex: ^cluster\.((.+\.default\.[^.]+\.internal\.[^.]+)\.consul\.)
                  tag_name: consul.destination.full_target
              watchdogs:
                main_thread_watchdog:
                  megamiss_timeout: 120s
                  miss_timeout: 60s
                worker_watchdog:
                  megamiss_timeout: 120s
                  miss_timeout: 60s
          env:
            # Without a limit, this is the node's memory.
            - name: MEMORY_LIMIT
              valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: "1"}}
          ports:
            - {name: gateway, containerPort: 8443}
            - {name: ready, containerPort: 20200}
          lifecycle:
            # Keep forwarding while services use this pod. drain.sh runs in the other container, whose image has curl.
            preStop:
              exec:
                command: [/bin/sh, -c, "for _ in $(seq 30); do [ -e /tmp/drained ] || sleep 1; done"]
          readinessProbe:
            # Envoy is LIVE as soon as it has its first configuration from the server.
            httpGet: {path: /ready, port: 20200}
            periodSeconds: 1
            failureThreshold: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - {name: envoy, mountPath: /envoy, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: tmp, mountPath: /tmp}
        - name: shutdown-delay
          image: docker.io/hashicorp/consul:2.1.1
          imagePullPolicy: IfNotPresent
          command:
            - /bin/sh
            - -c
            - |
              is_used() { grep -qs ':20FB [0-9A-F:]* 0[A145] ' /proc/net/tcp /proc/net/tcp6; }
              trap 'for _ in $(seq 45); do is_used || break; sleep 1; done; exit 0' TERM
              sh /config/limits.sh /tmp/old-consul &
              while :; do sleep 3600 & wait $!; done
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources: {requests: {cpu: 1m, memory: 4Mi}, limits: {memory: 32Mi}}
          lifecycle:
            preStop: {exec: {command: [/bin/sh, /config/drain.sh, "30", /tmp/drained]}}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: consul-mesh-gateway}
        - name: addresses
          configMap: {name: mesh-gateway-addresses, optional: true}
        - name: envoy
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
        - name: tmp
          emptyDir: {sizeLimit: 16Mi}
        - name: ca
          secret:
            secretName: meshkit-ca
            defaultMode: 0440
            items: [{key: tls.crt, path: ca.crt}]
        - name: token
          secret:
            secretName: meshkit-mesh-gateway-token
            defaultMode: 0440
            items: [{key: token, path: value}]
---
# Source: consul/templates/server-statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: consul-server
  namespace: consul
  labels:
    app: consul
    component: server
    release: consul
    chart: consul-0.5.0
    heritage: Helm
spec:
  serviceName: consul-server
  replicas: 3
  podManagementPolicy: Parallel
  # Replace the next server only after the previous one has caught up and can vote.
  minReadySeconds: 15
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: 0}
  selector:
    matchLabels:
      app: consul
      component: server
      release: consul
  template:
    metadata:
      labels:
        app: consul
        component: server
        release: consul
        heritage: Helm
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: "disabled"
        consul.hashicorp.com/config-checksum: CHECKSUM
    spec:
      serviceAccountName: consul-server
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 100
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        podAntiAffinity:
          # Not required, so that a cluster with one node can run all pods.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: consul
                    component: server
                    release: consul
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app: consul
                    component: server
                    release: consul
      containers:
        - name: consul
          image: docker.io/hashicorp/consul:2.1.1
          imagePullPolicy: IfNotPresent
          command: [/bin/sh, /consul/config/server.sh]
          args:
            - -advertise=$(POD_IP)
            - -node=$(POD_NAME)
            - -config-file=/consul/config/server.json
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: SERVERS
              value: >-
                consul-server-0.consul-server.consul.svc
                consul-server-1.consul-server.consul.svc
                consul-server-2.consul-server.consul.svc
          ports:
            - {name: https, containerPort: 8501}
            - {name: grpc-tls, containerPort: 8503}
            - {name: server, containerPort: 8300}
            - {name: serflan-tcp, containerPort: 8301}
            - {name: serflan-udp, containerPort: 8301, protocol: UDP}
            - {name: serfwan-tcp, containerPort: 8302}
            - {name: serfwan-udp, containerPort: 8302, protocol: UDP}
            - {name: dns-tcp, containerPort: 8600}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
          startupProbe:
            exec: {command: [/bin/sh, /consul/config/caught-up.sh]}
            periodSeconds: 1
            timeoutSeconds: 15
            # A restart doesn't help a server that waits for a leader or replays its log.
            failureThreshold: 1000000
          readinessProbe:
            # All servers forward this request to the leader, and it needs no token. Without a leader, the response waits,
            # so the probe succeeds as soon as one is elected.
            httpGet: {path: /v1/acl/replication, port: 8501, scheme: HTTPS}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 200Mi
          volumeMounts:
            - {name: data-consul, mountPath: /consul/data}
            - {name: config, mountPath: /consul/config, readOnly: true}
            - {name: secret-config, mountPath: /consul/secret-config}
            - {name: gossip, mountPath: /secrets/gossip, readOnly: true}
            - {name: token-agent, mountPath: /secrets/agent, readOnly: true}
            - {name: token-dns, mountPath: /secrets/dns, readOnly: true}
            - {name: token-replication, mountPath: /secrets/replication, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: server-cert, mountPath: /consul/tls/server, readOnly: true}
            - {name: tmp, mountPath: /tmp}
        - name: shutdown-delay
          image: docker.io/hashicorp/consul:2.1.1
          imagePullPolicy: IfNotPresent
          command:
            - /bin/sh
            - -c
            - |
              is_used() { grep -qs ':206C [0-9A-F:]* 0[A145] ' /proc/net/tcp /proc/net/tcp6; }
              trap 'for _ in $(seq 25); do is_used || break; sleep 1; done; exit 0' TERM
              while :; do sleep 3600 & wait $!; done
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources: {requests: {cpu: 1m, memory: 4Mi}, limits: {memory: 32Mi}}
      volumes:
        - name: config
          configMap: {name: consul-server-config}
        - name: secret-config
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        # Consul copies each snapshot here when it saves or restores one. With a limit, a backup would evict the leader.
        - name: tmp
          emptyDir: {}
        - name: ca
          secret:
            secretName: meshkit-ca
            defaultMode: 0440
            items: [{key: tls.crt, path: ca.crt}]
        - name: server-cert
          secret:
            secretName: meshkit-server-cert
            defaultMode: 0440
        - name: gossip
          secret:
            secretName: meshkit-gossip
            defaultMode: 0440
            items: [{key: key, path: value}]
        - name: token-agent
          secret:
            secretName: meshkit-agent-token
            defaultMode: 0440
            items: [{key: token, path: value}]
        - name: token-dns
          secret:
            secretName: meshkit-dns-token
            defaultMode: 0440
            items: [{key: token, path: value}]
        - name: token-replication
          secret:
            secretName: meshkit-replication-token
            defaultMode: 0440
            items: [{key: token, path: value}]
  volumeClaimTemplates:
    - metadata:
        name: data-consul
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# Source: consul/templates/tests/servers.yaml
apiVersion: v1
kind: Pod
metadata:
  name: consul-test
  namespace: consul
  labels:
    app: consul
    component: test
    release: consul
    chart: consul-0.5.0
    heritage: Helm
    sidecar.istio.io/inject: "false"
    istio.io/dataplane-mode: none
  annotations:
    consul.hashicorp.com/connect-inject: "false"
    linkerd.io/inject: "disabled"
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  nodeSelector: {kubernetes.io/os: linux}
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 100
    runAsGroup: 1000
    fsGroup: 1000
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: leader
      image: docker.io/hashicorp/consul:2.1.1
      imagePullPolicy: IfNotPresent
      command:
        - /bin/sh
        - -ec
        - |
          curl --silent --show-error --fail --max-time 5 --cacert /consul/tls/ca/ca.crt \
            https://consul-server:8501/v1/status/leader | grep -E '".+"'
          # The gateway must close connections whose handshake has no known SNI.
          code=0
          curl --silent --insecure --max-time 5 --output /dev/null \
            https://consul-mesh-gateway:443/ || code=$?
          case $code in
            0) echo "the mesh gateway accepted an unknown client"; exit 1 ;;
            6|7|28) echo "the mesh gateway can't be reached: curl ended with $code"; exit 1 ;;
          esac
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      resources:
        requests: {cpu: 10m, memory: 32Mi}
        limits: {memory: 64Mi}
      volumeMounts:
        - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
  volumes:
    - name: ca
      secret:
        secretName: meshkit-ca
        items: [{key: tls.crt, path: ca.crt}]
