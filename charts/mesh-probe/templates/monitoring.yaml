{{- $all := and .Values.agent.enabled .Values.monitoring.enabled }}
{{- with .Values.monitoring.serviceMonitor }}
{{- if and $all .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $.Release.Name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- merge (include "probe.labels" $ | fromYaml) .labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "probe.selector" $ | nindent 6 }}
  endpoints:
    # The operator would replace the probes' label "service" with the name of this Service.
    - {port: agent, path: /metrics, interval: {{ .intervalSeconds }}s, honorLabels: true}
---
{{- end }}
{{- end }}
{{- with .Values.monitoring.prometheusRule }}
{{- if and $all .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $.Release.Name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- merge (include "probe.labels" $ | fromYaml) .labels | toYaml | nindent 4 }}
spec:
  {{- include "probe.rules" $ | nindent 2 }}
---
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
{{- if and $all .enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard
  namespace: {{ $.Release.Namespace }}
  labels: {{- merge (dict "release" $.Release.Name "chart" (printf "%s-%s" $.Chart.Name ($.Chart.Version | splitList "+" | first))) .labels | toYaml | nindent 4 }}
data:
  mesh-probe.json: |
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- end }}
