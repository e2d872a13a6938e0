{{- if .Values.agent.enabled }}
# The agent may update its own ConfigMaps. meshkit creates them, because "create" can't be limited to names. Neither can
# "list", which finds the results of an earlier pod. So the agent can read all ConfigMaps in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "probe.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ .Release.Name }}-schedule]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      {{- range $place := until (int .Values.agent.results.segments) }}
      - {{ $.Release.Name }}-results-{{ $place }}
      {{- end }}
      {{- range $place := until (int (max 2 (div (mul .Values.agent.results.segments 3) 4))) }}
      - {{ $.Release.Name }}-results-15m-{{ $place }}
      - {{ $.Release.Name }}-results-6h-{{ $place }}
      - {{ $.Release.Name }}-results-outages-{{ $place }}
      {{- end }}
      - {{ .Release.Name }}-results-changes-0
      - {{ .Release.Name }}-results-changes-1
      - {{ .Release.Name }}-results-ongoing-0
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "probe.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
