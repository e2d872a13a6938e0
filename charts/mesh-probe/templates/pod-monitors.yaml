{{- $monitor := .Values.monitoring.serviceMonitor }}
{{- $consul := .Values.monitoring.consul }}
{{- if and .Values.mesh .Values.agent.enabled .Values.monitoring.enabled $monitor.enabled }}
{{- $labels := merge (include "probe.labels" . | fromYaml) $monitor.labels }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-proxies
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  namespaceSelector: {any: true}
  selector:
    matchLabels: {meshkit.dev/proxy: "true"}
  podMetricsEndpoints:
    - {port: metrics, path: /metrics, interval: {{ $monitor.intervalSeconds }}s}
{{- if $consul.gateways }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-gateways
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {app: consul, component: mesh-gateway}
  podMetricsEndpoints:
    # The official chart doesn't declare the port of the metrics. So select a declared port, and replace its number.
    - port: gateway
      path: /metrics
      interval: {{ $monitor.intervalSeconds }}s
      relabelings:
        - {action: replace, sourceLabels: [__address__], regex: "(.+):[0-9]+", targetLabel: __address__, replacement: "$1:20200"}
        - {action: replace, targetLabel: src_cluster, replacement: {{ quote .Values.datacenter }}}
{{- end }}
{{- if $consul.servers }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-servers
  namespace: {{ .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {app: consul, component: server}
  podMetricsEndpoints:
    - interval: {{ $monitor.intervalSeconds }}s
      {{- if $consul.serverToken.secretName }}
      port: https
      scheme: https
      path: /v1/agent/metrics
      params: {format: [prometheus]}
      authorization:
        credentials: {name: {{ quote $consul.serverToken.secretName }}, key: {{ quote $consul.serverToken.secretKey }}}
      tlsConfig:
        serverName: server.{{ .Values.datacenter }}.consul
        ca:
          secret: {name: {{ quote .Values.caCert.secretName }}, key: {{ quote .Values.caCert.secretKey }}}
      {{- else }}
      port: metrics
      path: /metrics
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: src_cluster, replacement: {{ quote .Values.datacenter }}}
{{- end }}
{{- end }}
