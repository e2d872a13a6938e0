{{- define "schedule.labels" -}}
app: mesh-probe
release: {{ .Release.Name }}
chart: {{ .Chart.Name }}-{{ .Chart.Version }}
heritage: {{ .Release.Service }}
{{- end }}

{{- define "schedule.podLabels" -}}
app: mesh-probe
component: job
release: {{ .Release.Name }}
{{- end }}

{{/* The configuration for "agent.zip job", from an entry of jobs. */}}
{{- define "schedule.job" -}}
{{- dict "format" 1 "probes" .probes "count" (int .count) | toJson }}
{{- end }}

{{/* The jobs' tokens and the servers that get them. They are in the pod's spec, out of reach of a ConfigMap's editors. */}}
{{- define "schedule.access" -}}
{{- $values := .Values -}}
{{- $config := dict
  "identity" (dict
    "server" (printf "https://%s-server-api:8501" $values.consulName)
    "server_name" (printf "server.%s.consul" $values.source)
    "ca" "/consul/tls/ca/ca.crt"
    "token_file" "/secrets/token/value"
    "service" $values.service
    "directory" "/identity")
  "kubernetes" (dict
    "namespace" .Release.Namespace
    "results" "mesh-probe-results"
    "segment_bytes" (int $values.segmentBytes)) -}}
{{- ternary $config (omit $config "identity") $values.mesh | toJson }}
{{- end }}
