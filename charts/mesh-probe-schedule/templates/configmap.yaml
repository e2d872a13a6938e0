apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
  annotations:
    meshkit.dev/format: "1"
    {{- if .Values.mesh }}
    meshkit.dev/follows-gateways: "true"
    {{- end }}
data:
  probes.json: {{ dict "probes" .Values.probes "window_s" .Values.windowSeconds "outages" .Values.outages | toJson | quote }}
  wanted.json: {{ .Values.wanted | quote }}
