{{- define "probe.selector" -}}
app: mesh-probe
release: {{ .Release.Name }}
{{- end }}

{{/* Flux appends "+COMMIT" to the version. Labels can't contain "+", and each commit would restart the pods. */}}
{{- define "probe.labels" -}}
{{ include "probe.selector" . }}
chart: {{ .Chart.Name }}-{{ .Chart.Version | splitList "+" | first }}
heritage: {{ .Release.Service }}
{{- end }}

{{- define "probe.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{- define "probe.podSecurity" -}}
runAsNonRoot: true
runAsUser: 100
runAsGroup: 1000
fsGroup: 1000
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{- define "probe.service" -}}
{{- dict "Node" "mesh-probe" "Address" "@POD_IP@" "Service" (dict
  "ID" .Values.service "Service" .Values.service "Address" "@POD_IP@" "Port" 8080) | toPrettyJson }}
{{- end }}

{{/*
Upstreams listen on all addresses of the pod: on the pod's address for the probes of CronJobs, and on loopback for port
forwards. The NetworkPolicy limits connections to the pod's address.
*/}}
{{- define "probe.sidecar" -}}
{{- $upstreams := list -}}
{{- range .Values.upstreams -}}
{{- $upstreams = append $upstreams (dict
  "DestinationName" .service "Datacenter" .datacenter "LocalBindAddress" "0.0.0.0" "LocalBindPort" (int .port)
  "MeshGateway" (dict "Mode" "local")) -}}
{{- end -}}
{{/* If another cloud is not reachable yet, Envoy waits for its endpoints for 2 s instead of 15 s before it is ready. */}}
{{- $proxy := dict
  "Config" (dict "xds_fetch_timeout_ms" 2000)
  "DestinationServiceName" .Values.service "DestinationServiceID" .Values.service
  "LocalServiceAddress" "127.0.0.1" "LocalServicePort" 8080 "Upstreams" $upstreams -}}
{{- $name := printf "%s-sidecar-proxy" .Values.service -}}
{{- dict "Node" "mesh-probe" "Address" "@POD_IP@" "Service" (dict
  "Kind" "connect-proxy" "ID" $name "Service" $name "Address" "@POD_IP@" "Port" 20000 "Proxy" $proxy) | toPrettyJson }}
{{- end }}

{{/*
The echo service listens on loopback behind the sidecar. It answers HTTP requests with its name, and returns all other data
unchanged, after a second if the data could still become HTTP. With a single port, all probes need only one service, one
certificate and one intention.
*/}}
{{- define "probe.echo" -}}
{{- $type := "type.googleapis.com/envoy.extensions.filters" -}}
{{- $body := dict "service" .Values.service "datacenter" .Values.datacenter | toJson -}}
{{- $route := dict
  "match" (dict "prefix" "/")
  "direct_response" (dict "status" 200 "body" (dict "inline_string" (printf "%s\n" $body))) -}}
{{- $routes := list $route -}}
{{- $clusters := list -}}
{{- if .Values.agent.enabled -}}
{{/* Other agents request this agent's results through the mesh, at the port of the echo service. */}}
{{- $routes = prepend $routes (dict "match" (dict "path" "/recent") "route" (dict "cluster" "agent" "timeout" "5s")) -}}
{{- $address := dict "socket_address" (dict "address" "127.0.0.1" "port_value" (include "probe.agentPort" . | int)) -}}
{{- $endpoints := list (dict "endpoint" (dict "address" $address)) -}}
{{- $clusters = list (dict "name" "agent" "type" "STATIC" "connect_timeout" "1s" "load_assignment" (dict
  "cluster_name" "agent" "endpoints" (list (dict "lb_endpoints" $endpoints)))) -}}
{{/* A receiver listens on port 9280 only while meshkit probe bandwidth runs. Consul's HTTP listeners allow no other upgrade. */}}
{{- $routes = prepend $routes (dict "match" (dict "path" "/bandwidth") "route" (dict
  "cluster" "bandwidth" "timeout" "0s" "upgrade_configs" (list (dict "upgrade_type" "websocket")))) -}}
{{- $receiver := dict "endpoint" (dict "address" (dict "socket_address" (dict "address" "127.0.0.1" "port_value" 9280))) -}}
{{- $clusters = append $clusters (dict "name" "bandwidth" "type" "STATIC" "connect_timeout" "1s" "load_assignment" (dict
  "cluster_name" "bandwidth" "endpoints" (list (dict "lb_endpoints" (list $receiver))))) -}}
{{- end -}}
{{- $hosts := list (dict "name" "echo" "domains" (list "*") "routes" $routes) -}}
{{- $router := dict "name" "router" "typed_config" (dict "@type" (printf "%s.http.router.v3.Router" $type)) -}}
{{- $http := dict "name" "http" "typed_config" (dict
  "@type" (printf "%s.network.http_connection_manager.v3.HttpConnectionManager" $type)
  "stat_prefix" "echo" "common_http_protocol_options" (dict "max_requests_per_connection" 1) "route_config" (dict "virtual_hosts" $hosts) "http_filters" (list $router)) -}}
{{- $tcp := dict "name" "echo" "typed_config" (dict "@type" (printf "%s.network.echo.v3.Echo" $type)) -}}
{{- $inspector := dict "name" "http" "typed_config" (dict
  "@type" (printf "%s.listener.http_inspector.v3.HttpInspector" $type)) -}}
{{- $listener := dict
  "name" "echo"
  "address" (dict "socket_address" (dict "address" "127.0.0.1" "port_value" 8080))
  "listener_filters" (list $inspector)
  "listener_filters_timeout" "1s"
  "continue_on_listener_filters_timeout" true
  "filter_chains" (list
    (dict "filter_chain_match" (dict "application_protocols" (list "http/1.0" "http/1.1" "h2c")) "filters" (list $http)))
  "default_filter_chain" (dict "filters" (list $tcp)) -}}
{{- dict "static_resources" (dict "listeners" (list $listener) "clusters" $clusters) | toPrettyJson }}
{{- end }}

{{/* The options of both Envoys. Watchdogs only count stalls, and by default wake up each thread ten times a second. */}}
{{- define "probe.envoyOptions" -}}
{{- $rare := dict "miss_timeout" "60s" "megamiss_timeout" "120s" -}}
{{- $config := dict "watchdogs" (dict "main_thread_watchdog" $rare "worker_watchdog" $rare) -}}
--concurrency, "1", --log-level, {{ .Values.logLevel }}, --disable-hot-restart, --config-yaml, {{ toJson $config | squote }}
{{- end }}

{{/* Upstream ports begin at 9101. */}}
{{- define "probe.agentPort" -}}
9100
{{- end }}

{{- define "probe.responderPort" -}}
9180
{{- end }}

{{- define "probe.agentSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
{{- if .Values.agent.netRaw }}
# Added capabilities only work for user 0.
runAsUser: 0
runAsNonRoot: false
capabilities: {drop: [ALL], add: [NET_RAW]}
{{- else }}
capabilities: {drop: [ALL]}
{{- end }}
{{- end }}

{{- define "probe.agent" -}}
{{- $peers := dict -}}
{{- range .Values.upstreams -}}
{{- $_ := set $peers .datacenter (printf "http://127.0.0.1:%d/recent" (int .port)) -}}
{{- end -}}
{{- $config := dict
  "format" 1
  "source" .Values.datacenter
  "federation" .Values.agent.federation
  "listen" (include "probe.agentPort" . | int)
  "identity" (dict
    "server" (printf "https://%s-server-api:8501" .Values.consulName)
    "server_name" (printf "server.%s.consul" .Values.datacenter)
    "ca" "/consul/tls/ca/ca.crt"
    "token_file" "/secrets/token/value"
    "service" .Values.service
    "directory" "/identity")
  "kubernetes" (dict
    "namespace" .Release.Namespace
    "schedule" (printf "%s-schedule" .Release.Name)
    "results" (printf "%s-results" .Release.Name)
    "segments" (int .Values.agent.results.segments)
    "segment_bytes" (int .Values.agent.results.segmentBytes))
  "peers" $peers
  "otlp" (dict
    "endpoint" .Values.agent.otlp.endpoint
    "interval_s" (int .Values.agent.otlp.intervalSeconds)) -}}
{{- if not .Values.mesh -}}
{{- $config = set (omit $config "identity") "respond" (include "probe.responderPort" . | int) -}}
{{- end -}}
{{- toPrettyJson $config }}
{{- end }}

{{/* The groups of all files/*rules.yaml with the thresholds. Prometheus replaces the remaining {{ }}. */}}
{{- define "probe.rules" -}}
{{- $rules := "groups:\n" -}}
{{- range $path, $_ := .Files.Glob "files/*rules.yaml" -}}
{{- $groups := regexReplaceAll "(?m)^(#.*|groups:)\n" ($.Files.Get $path) "" -}}
{{- $rules = printf "%s%s\n" $rules (trimSuffix "\n" $groups) -}}
{{- end -}}
{{- $rules = $rules | replace "@source@" .Values.datacenter -}}
{{- $rules = $rules | replace "@keeper@" (ternary "0" "1" (empty (include "keeper.isEnabled" .))) -}}
{{- range $name, $isEnabled := pick .Values.monitoring.consul "gateways" "servers" -}}
{{- $rules = $rules | replace (printf "@%s@" $name) (ternary "1" "0" $isEnabled) -}}
{{- end -}}
{{- range $name, $value := .Values.monitoring.thresholds -}}
{{- $rules = $rules | replace (printf "@%s@" $name) (toString $value) -}}
{{- end -}}
{{- $rules }}
{{- end }}

{{/* Keep the proxies of Istio (sidecar and ambient), Linkerd and Consul's injector out of a pod. They would accept each
connection themselves. */}}
{{- define "probe.noMeshLabels" -}}
sidecar.istio.io/inject: "false"
istio.io/dataplane-mode: none
{{- end }}

{{/* The argument is the text of the user's annotations, whose keys are left out. */}}
{{- define "probe.noMeshAnnotations" -}}
{{- range $key, $value := dict "consul.hashicorp.com/connect-inject" "false" "linkerd.io/inject" "disabled" }}
{{- if not (hasKey (fromYaml $) $key) }}
{{ $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- end }}
