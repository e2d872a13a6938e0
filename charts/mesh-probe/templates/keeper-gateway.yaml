{{- if include "keeper.isEnabled" . }}
{{- $registers := .Values.keeper.gateway.registers }}
{{- $metadata := set (include "keeper.metadata" . | fromYaml) "name" "mesh-gateway-addresses" | toYaml }}
# The ConfigMap has no data, so that neither Helm nor GitOps changes what the keeper writes.
apiVersion: v1
kind: ConfigMap
metadata: {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [mesh-gateway-addresses]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [services]
    resourceNames: [meshkit-mesh-gateway, meshkit-dns]
    verbs: [get]
  {{- if $registers }}
  - apiGroups: [""]
    resources: [configmaps, services]
    resourceNames: [consul-mesh-gateway]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-gateway-addresses}
subjects:
  - {kind: ServiceAccount, name: mesh-keeper, namespace: {{ .Release.Namespace }}}
{{- if and .Values.networkPolicies.enabled $registers (ne .Values.datacenter .Values.keeper.primary) }}
---
# Only Consul's servers may use the relay to the primary's gateway.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app: mesh-keeper}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: consul, component: server}
      ports:
        - {port: 8443, protocol: TCP}
{{- end }}
{{- end }}
