apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
  annotations:
    meshkit.dev/format: {{ if .Values.packed }}"2"{{ else }}"1"{{ end }}
    {{- if .Values.mesh }}
    meshkit.dev/follows-gateways: "true"
    {{- end }}
{{- if .Values.packed }}
binaryData:
  probes.json.gz: {{ .Values.packed.probes | quote }}
  wanted.json.gz: {{ .Values.packed.wanted | quote }}
{{- else }}
data:
  probes.json: {{ dict "probes" .Values.probes "window_s" .Values.windowSeconds "outages" .Values.outages | toJson | quote }}
  wanted.json: {{ .Values.wanted | quote }}
{{- end }}
