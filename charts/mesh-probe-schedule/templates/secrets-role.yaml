{{- if .Values.secrets }}
# The Role names each Secret, so a change of the schedule's ConfigMap gives access to no other one.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-secrets
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson .Values.secrets }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-secrets
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-secrets}
subjects:
  - {kind: ServiceAccount, name: mesh-probe, namespace: {{ .Release.Namespace }}}
{{- end }}
