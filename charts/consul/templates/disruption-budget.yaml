{{- $server := .Values.server }}
{{- if and $server.disruptionBudget.enabled (gt (int $server.replicas) 1) }}
# For a single server, a budget would only block node drains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Values.global.name }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{- include "consul.labels" (dict "root" . "component" "server") | nindent 4 }}
spec:
  # Keep a majority, so 1 of 3 or 2 of 5 servers may be unavailable.
  maxUnavailable: {{ get $server.disruptionBudget "maxUnavailable" | default (div (sub (int $server.replicas) 1) 2) }}
  selector:
    matchLabels: {{- include "consul.selector" (dict "root" . "component" "server") | nindent 6 }}
{{- end }}
{{- if and .Values.meshGateway.enabled (gt (int .Values.meshGateway.replicas) 1) }}
---
# During a drain, each gateway is evicted after the replacement of the previous one is ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Values.global.name }}-mesh-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "consul.labels" (dict "root" . "component" "mesh-gateway") | nindent 4 }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" .Capabilities.KubeVersion.Version }}
  # Otherwise, two unready gateways would block the drains of their nodes.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{- include "consul.selector" (dict "root" . "component" "mesh-gateway") | nindent 6 }}
{{- end }}
