---
# Source: mesh-probe/templates/keeper.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mesh-keeper
  namespace: consul
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
spec:
  podSelector:
    matchLabels: {app: mesh-keeper}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: ["kube-system","monitoring"]
      ports:
        - {port: 9100, protocol: TCP}
---
# Source: mesh-probe/templates/networkpolicy.yaml
# Connections to upstream ports use this probe's identity, so other pods may only connect to the sidecar's listener, which
# applies intentions. meshkit uses port forwards, which need no rule. Monitoring may also connect to the agent's port, which
# only serves results. Some clouds run their metrics collectors in kube-system.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
spec:
  podSelector:
    matchLabels:
      app: mesh-probe
      release: mesh-probe
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 20000, protocol: TCP}
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: kube-system}
      ports:
        - {port: 9100, protocol: TCP}
    # A CronJob's probes use this pod's sidecar.
    - from:
        - podSelector:
            matchLabels: {app: mesh-probe, component: job}
      ports:
        - {port: 9102, protocol: TCP}
    - from:
        - namespaceSelector:
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values:
                  - monitoring
      ports:
        - {port: 9100, protocol: TCP}
---
# Source: mesh-probe/templates/keeper.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-keeper
  namespace: consul
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
automountServiceAccountToken: false
---
# Source: mesh-probe/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
automountServiceAccountToken: false
---
# Source: mesh-probe/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
data:
  echo.json: |
    {
      "static_resources": {
        "clusters": [
          {
            "connect_timeout": "1s",
            "load_assignment": {
              "cluster_name": "agent",
              "endpoints": [
                {
                  "lb_endpoints": [
                    {
                      "endpoint": {
                        "address": {
                          "socket_address": {
                            "address": "127.0.0.1",
                            "port_value": 9100
                          }
                        }
                      }
                    }
                  ]
                }
              ]
            },
            "name": "agent",
            "type": "STATIC"
          },
          {
            "connect_timeout": "1s",
            "load_assignment": {
              "cluster_name": "bandwidth",
              "endpoints": [
                {
                  "lb_endpoints": [
                    {
                      "endpoint": {
                        "address": {
                          "socket_address": {
                            "address": "127.0.0.1",
                            "port_value": 9280
                          }
                        }
                      }
                    }
                  ]
                }
              ]
            },
            "name": "bandwidth",
            "type": "STATIC"
          }
        ],
        "listeners": [
          {
            "address": {
              "socket_address": {
                "address": "127.0.0.1",
                "port_value": 8080
              }
            },
            "continue_on_listener_filters_timeout": true,
            "default_filter_chain": {
              "filters": [
                {
                  "name": "echo",
                  "typed_config": {
                    "@type": "type.googleapis.com/envoy.extensions.filters.network.echo.v3.Echo"
                  }
                }
              ]
            },
            "filter_chains": [
              {
                "filter_chain_match": {
                  "application_protocols": [
                    "http/1.0",
                    "http/1.1",
                    "h2c"
                  ]
                },
                "filters": [
                  {
                    "name": "http",
                    "typed_config": {
                      "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
                      "common_http_protocol_options": {
                        "max_requests_per_connection": 1
                      },
                      "http_filters": [
                        {
                          "name": "router",
                          "typed_config": {
                            "@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"
                          }
                        }
                      ],
                      "route_config": {
                        "virtual_hosts": [
                          {
                            "domains": [
                              "*"
                            ],
                            "name": "echo",
                            "routes": [
                              {
                                "match": {
                                  "path": "/bandwidth"
                                },
                                "route": {
                                  "cluster": "bandwidth",
                                  "timeout": "0s",
                                  "upgrade_configs": [
                                    {
                                      "upgrade_type": "websocket"
                                    }
                                  ]
                                }
                              },
                              {
                                "match": {
                                  "path": "/recent"
                                },
                                "route": {
                                  "cluster": "agent",
                                  "timeout": "5s"
                                }
                              },
                              {
                                "direct_response": {
                                  "body": {
                                    "inline_string": "{\"datacenter\":\"aks\",\"service\":\"mesh-probe-aks\"}\n"
                                  },
                                  "status": 200
                                },
                                "match": {
                                  "prefix": "/"
                                }
                              }
                            ]
                          }
                        ]
                      },
                      "stat_prefix": "echo"
                    }
                  }
                ]
              }
            ],
            "listener_filters": [
              {
                "name": "http",
                "typed_config": {
                  "@type": "type.googleapis.com/envoy.extensions.filters.listener.http_inspector.v3.HttpInspector"
                }
              }
            ],
            "listener_filters_timeout": "1s",
            "name": "echo"
          }
        ]
      }
    }
  service.json: |
    {
      "Address": "@POD_IP@",
      "Node": "mesh-probe",
      "Service": {
        "Address": "@POD_IP@",
        "ID": "mesh-probe-aks",
        "Port": 8080,
        "Service": "mesh-probe-aks"
      }
    }
  sidecar.json: |
    {
      "Address": "@POD_IP@",
      "Node": "mesh-probe",
      "Service": {
        "Address": "@POD_IP@",
        "ID": "mesh-probe-aks-sidecar-proxy",
        "Kind": "connect-proxy",
        "Port": 20000,
        "Proxy": {
          "Config": {
            "xds_fetch_timeout_ms": 2000
          },
          "DestinationServiceID": "mesh-probe-aks",
          "DestinationServiceName": "mesh-probe-aks",
          "LocalServiceAddress": "127.0.0.1",
          "LocalServicePort": 8080,
          "Upstreams": [
            {
              "Datacenter": "eks",
              "DestinationName": "mesh-probe-eks",
              "LocalBindAddress": "0.0.0.0",
              "LocalBindPort": 9102,
              "MeshGateway": {
                "Mode": "local"
              }
            }
          ]
        },
        "Service": "mesh-probe-aks-sidecar-proxy"
      }
    }
  sidecar.sh: SCRIPT
  bootstrap.sh: SCRIPT
  agent.json: |
    {
      "federation": "mesh",
      "format": 1,
      "identity": {
        "ca": "/consul/tls/ca/ca.crt",
        "directory": "/identity",
        "server": "https://consul-server-api:8501",
        "server_name": "server.aks.consul",
        "service": "mesh-probe-aks",
        "token_file": "/secrets/token/value"
      },
      "kubernetes": {
        "namespace": "consul",
        "results": "mesh-probe-results",
        "schedule": "mesh-probe-schedule",
        "segment_bytes": 131072,
        "segments": 8
      },
      "listen": 9100,
      "otlp": {
        "endpoint": "",
        "interval_s": 60
      },
      "peers": {
        "eks": "http://127.0.0.1:9102/recent"
      },
      "source": "aks"
    }
---
# Source: mesh-probe/templates/keeper-gateway.yaml
# The ConfigMap has no data, so that neither Helm nor GitOps changes what the keeper writes.
apiVersion: v1
kind: ConfigMap
metadata:
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
  name: mesh-gateway-addresses
  namespace: consul
---
# Source: mesh-probe/templates/keeper-gateway.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
  name: mesh-gateway-addresses
  namespace: consul
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [mesh-gateway-addresses]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [services]
    resourceNames: [meshkit-mesh-gateway, meshkit-dns]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps, services]
    resourceNames: [consul-mesh-gateway]
    verbs: [get]
---
# Source: mesh-probe/templates/keeper.yaml
# The keeper can't re-create a deleted Secret, because "create" would give it the token of any service account.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-keeper
  namespace: consul
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [meshkit-ca, meshkit-future-certs]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [meshkit-server-cert]
    verbs: [get, update]
---
# Source: mesh-probe/templates/role.yaml
# The agent may update its own ConfigMaps. meshkit creates them, because "create" can't be limited to names. Neither can
# "list", which finds the results of an earlier pod. So the agent can read all ConfigMaps in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [mesh-probe-schedule]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      - mesh-probe-results-0
      - mesh-probe-results-1
      - mesh-probe-results-2
      - mesh-probe-results-3
      - mesh-probe-results-4
      - mesh-probe-results-5
      - mesh-probe-results-6
      - mesh-probe-results-7
      - mesh-probe-results-15m-0
      - mesh-probe-results-6h-0
      - mesh-probe-results-outages-0
      - mesh-probe-results-15m-1
      - mesh-probe-results-6h-1
      - mesh-probe-results-outages-1
      - mesh-probe-results-15m-2
      - mesh-probe-results-6h-2
      - mesh-probe-results-outages-2
      - mesh-probe-results-15m-3
      - mesh-probe-results-6h-3
      - mesh-probe-results-outages-3
      - mesh-probe-results-15m-4
      - mesh-probe-results-6h-4
      - mesh-probe-results-outages-4
      - mesh-probe-results-15m-5
      - mesh-probe-results-6h-5
      - mesh-probe-results-outages-5
      - mesh-probe-results-changes-0
      - mesh-probe-results-changes-1
      - mesh-probe-results-ongoing-0
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list]
---
# Source: mesh-probe/templates/keeper-gateway.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
  name: mesh-gateway-addresses
  namespace: consul
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-gateway-addresses}
subjects:
  - {kind: ServiceAccount, name: mesh-keeper, namespace: consul}
---
# Source: mesh-probe/templates/keeper.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-keeper
  namespace: consul
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-keeper}
subjects:
  - {kind: ServiceAccount, name: mesh-keeper, namespace: consul}
---
# Source: mesh-probe/templates/role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-probe}
subjects:
  - {kind: ServiceAccount, name: mesh-probe, namespace: consul}
---
# Source: mesh-probe/templates/service.yaml
# For the agent's pages, and for the upstreams that CronJobs probe. The mesh uses Consul's catalog instead.
apiVersion: v1
kind: Service
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
spec:
  selector:
    app: mesh-probe
    release: mesh-probe
  # The agent's pages must be available even if the pod is not ready.
  publishNotReadyAddresses: true
  ports:
    - {name: agent, port: 9100, targetPort: agent}
    - {name: upstream-9102, port: 9102, targetPort: 9102}
---
# Source: mesh-probe/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-probe
  namespace: consul
  labels:
    app: mesh-probe
    release: mesh-probe
    chart: mesh-probe-0.5.0
    heritage: Helm
spec:
  replicas: 1
  # The catalog has only one address of the probe, so two pods would overwrite each other's.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app: mesh-probe
      release: mesh-probe
  template:
    metadata:
      labels:
        app: mesh-probe
        release: mesh-probe
        chart: mesh-probe-0.5.0
        heritage: Helm
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: "disabled"
        meshkit.dev/config-checksum: CHECKSUM
        meshkit.dev/upstream-ports: "{\"eks\":9102}"
        prometheus.io/scrape: "true"
        prometheus.io/port: "9100"
    spec:
      serviceAccountName: mesh-probe
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        runAsUser: 100
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
        # Let the agent's group send ICMP echo requests without a capability.
        sysctls: [{name: net.ipv4.ping_group_range, value: "1000 1000"}]
      initContainers:
        - name: register
          image: docker.io/hashicorp/consul:2.1.1
          imagePullPolicy: IfNotPresent
          command: [/bin/sh, /config/sidecar.sh]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: PROXY_ID, value: mesh-probe-aks-sidecar-proxy}
            - {name: NODE_NAME, value: mesh-probe}
            - {name: SERVER_HOST, value: consul-server-api}
            - {name: CONSUL_CACERT, value: /consul/tls/ca/ca.crt}
            - {name: CONSUL_TLS_SERVER_NAME, value: server.aks.consul}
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
            - {name: envoy, mountPath: /envoy}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: token, mountPath: /secrets/token, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: echo
          image: docker.io/envoyproxy/envoy:v1.39.6
          imagePullPolicy: IfNotPresent
          command: [/usr/local/bin/envoy]
          args: [--config-path, /config/echo.json, --concurrency, "1", --log-level, warning, --disable-hot-restart, --config-yaml, '{"watchdogs":{"main_thread_watchdog":{"megamiss_timeout":"120s","miss_timeout":"60s"},"worker_watchdog":{"megamiss_timeout":"120s","miss_timeout":"60s"}}}']
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 48Mi
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
        - name: sidecar
          image: docker.io/envoyproxy/envoy:v1.39.6
          imagePullPolicy: IfNotPresent
          command: [/usr/local/bin/envoy]
          args: [--config-path, /envoy/bootstrap.yaml, --concurrency, "1", --log-level, warning, --disable-hot-restart, --config-yaml, '{"watchdogs":{"main_thread_watchdog":{"megamiss_timeout":"120s","miss_timeout":"60s"},"worker_watchdog":{"megamiss_timeout":"120s","miss_timeout":"60s"}}}']
          ports:
            - {name: sidecar, containerPort: 20000}
            - {name: upstream-9102, containerPort: 9102}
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
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 48Mi
          volumeMounts:
            - {name: envoy, mountPath: /envoy, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: tmp, mountPath: /tmp}
        # Starts last. In a mesh, it has no readiness probe, because the pod must be ready even if the agent does not respond.
        - name: agent
          image: docker.io/library/python:3.13.17-slim-trixie
          imagePullPolicy: IfNotPresent
          command: [python3, /agent/agent.zip, serve, --config, /config/agent.json]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: agent, containerPort: 9100}
          livenessProbe:
            # The agent restarts a prober that ends. If the agent or its prober hangs for two minutes, restart the container.
            httpGet: {path: /health, port: agent}
            initialDelaySeconds: 30
            timeoutSeconds: 5
            failureThreshold: 12
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 20m
              memory: 64Mi
          volumeMounts:
            - {name: agent, mountPath: /agent, readOnly: true}
            - {name: config, mountPath: /config, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: token, mountPath: /secrets/token, readOnly: true}
            - {name: api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: identity, mountPath: /identity}
            - {name: data, mountPath: /data}
            - {name: agent-tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: mesh-probe}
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
            secretName: meshkit-probe-token
            defaultMode: 0440
            items: [{key: token, path: value}]
        - name: agent
          configMap: {name: mesh-probe-agent-0123456789ab}
        - name: identity
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: data
          emptyDir: {sizeLimit: 4Mi}
        - name: agent-tmp
          emptyDir: {sizeLimit: 16Mi}
        - name: api
          projected:
            defaultMode: 0440
            sources:
              # A re-created service account invalidates the token, so use the shortest lifetime.
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
---
# Source: mesh-probe/templates/keeper.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-keeper
  namespace: consul
  labels:
    app: mesh-keeper
    chart: mesh-probe-0.5.0
    heritage: Helm
    release: mesh-probe
spec:
  replicas: 1
  # An update needs no room in a quota.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {app: mesh-keeper}
  template:
    metadata:
      labels:
        app: mesh-keeper
        chart: mesh-probe-0.5.0
        heritage: Helm
        release: mesh-probe
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: "disabled"
        meshkit.dev/program: mesh-keeper-0123456789ab
        prometheus.io/scrape: "true"
        prometheus.io/port: "9100"
    spec:
      serviceAccountName: mesh-keeper
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/os: linux
      # Leave a lost node after 30 s instead of 5 minutes. Kubernetes uses a taint's first toleration, so yours come first.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      securityContext:
        runAsNonRoot: true
        runAsUser: 100
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: keeper
          image: docker.io/library/python:3.13.17-slim-trixie
          imagePullPolicy: IfNotPresent
          command: [python3, /keeper/keeper.zip, "{\"datacenter\":\"aks\",\"follows_service\":true,\"namespace\":\"consul\",\"primary\":\"aks\",\"registers_gateway\":true}"]
          ports:
            - {name: metrics, containerPort: 9100}
          readinessProbe:
            # The pod is ready while it can renew certificates. A minute of failures outlasts a restart of the API server.
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 20
          livenessProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 30
            timeoutSeconds: 5
            failureThreshold: 4
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 20m
              memory: 32Mi
          volumeMounts:
            - {name: keeper, mountPath: /keeper, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: gateway-token, mountPath: /secrets/gateway, readOnly: true}
            - {name: api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: keeper
          configMap: {name: mesh-keeper-0123456789ab}
        - name: ca
          secret:
            secretName: meshkit-ca
            defaultMode: 0440
            items: [{key: tls.crt, path: ca.crt}]
        - name: gateway-token
          secret:
            secretName: meshkit-mesh-gateway-token
            # The renewal of certificates needs no token.
            optional: true
            defaultMode: 0440
            items: [{key: token, path: value}]
        - name: api
          projected:
            defaultMode: 0440
            sources:
              # A re-created service account invalidates the token, so use the shortest lifetime.
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
# Source: mesh-probe/templates/tests/ready.yaml
apiVersion: v1
kind: Pod
metadata:
  name: mesh-probe-test
  namespace: consul
  labels:
    app: mesh-probe-test
    release: mesh-probe
    sidecar.istio.io/inject: "false"
    istio.io/dataplane-mode: none
  annotations:
    consul.hashicorp.com/connect-inject: "false"
    linkerd.io/inject: "disabled"
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  nodeSelector:
    kubernetes.io/os: linux
  securityContext:
    runAsNonRoot: true
    runAsUser: 100
    runAsGroup: 1000
    fsGroup: 1000
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: registered
      image: docker.io/hashicorp/consul:2.1.1
      imagePullPolicy: IfNotPresent
      env:
        - {name: CONSUL_HTTP_TOKEN_FILE, value: /secrets/token/value}
      command:
        - /bin/sh
        - -ec
        - |
          umask 077
          { printf 'X-Consul-Token: '; cat "$CONSUL_HTTP_TOKEN_FILE"; } > /tmp/header
          curl --silent --show-error --fail --max-time 5 --cacert /consul/tls/ca/ca.crt --header @/tmp/header \
            https://consul-server:8501/v1/catalog/service/mesh-probe-aks | grep -q '"ServiceID"'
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
        - {name: token, mountPath: /secrets/token, readOnly: true}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: ca
      secret:
        secretName: meshkit-ca
        items: [{key: tls.crt, path: ca.crt}]
    - name: token
      secret:
        secretName: meshkit-probe-token
        items: [{key: token, path: value}]
    - name: tmp
      emptyDir: {sizeLimit: 1Mi}
