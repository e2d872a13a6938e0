{{- define "consul.hasGatewayMetrics" -}}
{{ if and .Values.global.metrics.enabled .Values.global.metrics.enableGatewayMetrics }}true{{ end }}
{{- end }}

{{- define "consul.hasServerMetrics" -}}
{{ if and .Values.global.metrics.enabled .Values.global.metrics.enableAgentMetrics }}true{{ end }}
{{- end }}

{{/* The port of the official chart's gateways. */}}
{{- define "consul.metricsPort" -}}20200{{- end }}

{{/* Annotations by which Prometheus finds a pod. The argument is the text of the user's annotations, whose keys are left out. */}}
{{- define "consul.scrapeAnnotations" -}}
{{- range $name, $value := dict "scrape" "true" "port" (include "consul.metricsPort" .) "path" "/metrics" }}
{{- if not (hasKey (fromYaml $) (printf "prometheus.io/%s" $name)) }}
prometheus.io/{{ $name }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The rule of a NetworkPolicy for Prometheus. Some clouds run their metrics collectors in kube-system. */}}
{{- define "consul.scrapeRule" -}}
- from:
    - namespaceSelector:
        matchExpressions:
          - key: kubernetes.io/metadata.name
            operator: In
            values: {{ prepend .Values.networkPolicies.monitoringNamespaces "kube-system" | uniq | toJson }}
  ports:
    - {port: {{ include "consul.metricsPort" . }}, protocol: TCP}
{{- end }}

{{/* The key "telemetry" of the servers' configuration. */}}
{{- define "consul.telemetry" -}}
{{- with .Values.global.metrics -}}
prometheus_retention_time: {{ quote .agentMetricsRetentionTime }}
disable_hostname: {{ .disableAgentHostName }}
{{- if or .prefixFilter.allowList .prefixFilter.blockList }}
prefix_filter:
  {{- range .prefixFilter.allowList }}
  - {{ printf "+%s" . | quote }}
  {{- end }}
  {{- range .prefixFilter.blockList }}
  - {{ printf "-%s" . | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Envoy's listener for Prometheus: (dict "target" PATH "filters" LIST). Its only route has a fixed target and accepts no
query, so that clients can't reach the rest of Envoy's admin interface or of Consul's API. */}}
{{- define "consul.metricsListener" -}}
name: metrics
address:
  socket_address: {address: 0.0.0.0, port_value: {{ include "consul.metricsPort" . }}}
# Keep reporting while a gateway refuses new connections.
bypass_overload_manager: true
filter_chains:
  - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: metrics
          route_config:
            virtual_hosts:
              - name: metrics
                domains: ["*"]
                routes:
                  - match:
                      path: /metrics
                      headers:
                        - {name: ":method", string_match: {exact: GET}}
                        - {name: ":path", string_match: {exact: /metrics}}
                    route: {cluster: metrics, prefix_rewrite: {{ quote .target }}}
          http_filters:
            {{- range .filters }}
            - {{ toJson . }}
            {{- end }}
            - name: envoy.filters.http.router
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
{{- end }}

{{/* The cluster of that listener. The argument is a port on the pod's loopback interface. */}}
{{- define "consul.metricsCluster" -}}
name: metrics
load_assignment:
  cluster_name: metrics
  endpoints:
    - lb_endpoints:
        - endpoint:
            address:
              socket_address: {address: 127.0.0.1, port_value: {{ . }}}
{{- end }}

{{/* What a gateway's Envoy merges into its bootstrap configuration. */}}
{{- define "consul.gatewayEnvoy" -}}
{{- $config := .Files.Get "files/envoy.yaml" | replace "@DC@" .Values.global.datacenter | fromYaml -}}
{{- if include "consul.hasGatewayMetrics" . -}}
{{- $static := $config.static_resources -}}
{{- $listener := include "consul.metricsListener" (dict "target" "/stats/prometheus") | fromYaml -}}
{{- $_ := set $static "listeners" (append $static.listeners $listener) -}}
{{- $_ := set $static "clusters" (list (include "consul.metricsCluster" 19000 | fromYaml)) -}}
{{- end -}}
{{- with include "consul.resetGuards" . | fromYaml -}}
{{- $runtime := $config.layered_runtime -}}
{{- $_ := set $runtime "layers" (prepend $runtime.layers (dict "name" "resets" "static_layer" .)) -}}
{{- end -}}
{{- toYaml $config -}}
{{- end }}

{{/* The configuration of the Envoy in a server's pod. Consul serves metrics only over TLS and with a token. This Envoy adds
the server's own token, so Prometheus needs none. */}}
{{- define "consul.serverEnvoy" -}}
{{- $types := "type.googleapis.com/envoy.extensions" -}}
{{- $credential := dict
  "@type" (printf "%s.http.injected_credentials.generic.v3.Generic" $types)
  "credential" (dict "name" "token")
  "header" "X-Consul-Token" -}}
{{- $injector := dict
  "@type" (printf "%s.filters.http.credential_injector.v3.CredentialInjector" $types)
  "overwrite" true
  "credential" (dict "name" "envoy.http.injected_credentials.generic" "typed_config" $credential) -}}
{{- $filter := dict "name" "envoy.filters.http.credential_injector" "typed_config" $injector -}}
static_resources:
  secrets:
    - name: token
      generic_secret:
        secret: {filename: /secrets/agent/value}
  listeners:
    - {{ include "consul.metricsListener" (dict "target" "/v1/agent/metrics?format=prometheus" "filters" (list $filter)) | indent 6 | trim }}
  clusters:
    - {{ include "consul.metricsCluster" 8501 | indent 6 | trim }}
      # The connection stays in the pod, so Envoy doesn't verify the certificate, and needs no restart after a new CA.
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": {{ $types }}.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            tls_params: {tls_maximum_protocol_version: TLSv1_3}
{{- end }}
