{{- if .Values.jobs }}
{{- if not .Values.archive }}{{ fail "archive (the ConfigMap with agent.zip) is not set" }}{{ end }}
{{- range $key, $value := dict "caCert.secretName (the CA's certificate)" .Values.caCert.secretName "aclToken.secretName (the probe's token)" .Values.aclToken.secretName }}
{{- if and $.Values.mesh (not $value) }}{{ fail (printf "%s is not set" $key) }}{{ end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-jobs
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
data:
  {{- range .Values.jobs }}
  {{ .name }}.json: {{ include "schedule.job" . | quote }}
  {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      {{- range .Values.jobs }}
      - mesh-probe-results-job-{{ .name }}
      {{- end }}
    verbs: [get, update]
  {{- with .Values.jobSecrets }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson . }}
    verbs: [get]
  {{- end }}
  {{- if .Values.mesh }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [mesh-gateway-addresses]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }}}
{{- range .Values.jobs }}
---
# The ConfigMap has no data, so that Helm never changes the results that the job writes. It also stays if the entry or the
# whole schedule is deleted, until the cluster leaves the federation.
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-probe-results-job-{{ .name }}
  namespace: {{ $.Release.Namespace }}
  labels: {app: mesh-probe, component: results-job}
  annotations: {helm.sh/resource-policy: keep}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: mesh-probe-{{ .name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "schedule.labels" $ | nindent 4 }}
spec:
  schedule: {{ .schedule | quote }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: {{ $.Values.startingDeadlineSeconds }}
  successfulJobsHistoryLimit: {{ $.Values.history.successful }}
  failedJobsHistoryLimit: {{ $.Values.history.failed }}
  jobTemplate:
    metadata:
      labels: {{- include "schedule.podLabels" $ | nindent 8 }}
    spec:
      # Don't repeat a job because an expectation is not met.
      backoffLimit: 0
      activeDeadlineSeconds: {{ $.Values.activeDeadlineSeconds }}
      template:
        metadata:
          labels: {{- include "schedule.podLabels" $ | nindent 12 }}
            # Another mesh's sidecar would accept each connection itself, and keep the Job from ending.
            sidecar.istio.io/inject: "false"
            istio.io/dataplane-mode: none
          annotations: {linkerd.io/inject: disabled, consul.hashicorp.com/connect-inject: "false"}
        spec: {{- include "schedule.pod" (dict "root" $ "job" .) | nindent 10 }}
{{- end }}
{{- end }}
