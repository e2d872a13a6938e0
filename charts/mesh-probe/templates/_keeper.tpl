{{- define "keeper.isEnabled" -}}
{{- if and .Values.mesh .Values.keeper.enabled .Values.keeper.archive }}true{{ end -}}
{{- end }}

{{- define "keeper.labels" -}}
{{- set (include "probe.labels" . | fromYaml) "app" "mesh-keeper" | toYaml -}}
{{- end }}

{{- define "keeper.metadata" -}}
name: mesh-keeper
namespace: {{ .Release.Namespace }}
labels: {{- include "keeper.labels" . | nindent 2 }}
{{- end }}
