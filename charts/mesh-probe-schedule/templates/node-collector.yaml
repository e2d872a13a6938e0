{{- if .Values.nodes.probes }}
{{- $monitoring := .Values.nodes.monitoring }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-probe-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
data:
  nodes.json: {{ include "nodes.config" . | quote }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-probe-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- range $kind, $resource := dict "ClusterRole" "nodes" "Role" "pods" }}
{{- $isGlobal := eq $kind "ClusterRole" }}
{{- $name := ternary (include "nodes.globalName" $) "mesh-probe-nodes" $isGlobal }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- if not $isGlobal }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
  labels: {{- include "schedule.labels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [{{ $resource }}]
    verbs: [list]
  {{- if and $.Values.mesh (not $isGlobal) }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [mesh-gateway-addresses]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- if not $isGlobal }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
  labels: {{- include "schedule.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: mesh-probe-nodes, namespace: {{ $.Release.Namespace }}}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: mesh-probe-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
    component: node-collector
spec:
  selector: {{- include "nodes.collectorSelector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9100}
    - {name: reports, port: 9181}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-probe-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
    component: node-collector
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "nodes.collectorSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "nodes.collectorSelector" . | nindent 8 }}
        {{- include "nodes.noMeshLabels" . | nindent 8 }}
      annotations: {{- include "nodes.noMeshAnnotations" . | nindent 8 }}
        meshkit.dev/config-checksum: {{ include "nodes.config" . | sha256sum }}
        {{- if and $monitoring.enabled (not $monitoring.serviceMonitor.enabled) }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9100"
        {{- end }}
    spec:
      {{- include "nodes.pod" . | nindent 6 }}
      serviceAccountName: mesh-probe-nodes
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 0
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      # Leave a lost node at once, instead of after 5 minutes.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 0}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 0}
        {{- with .Values.tolerations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      containers:
        - name: collector
          {{- include "nodes.container" . | nindent 10 }}
          command: [python3, /agent/agent.zip, collect, --config, /config/nodes.json]
          ports:
            - {name: metrics, containerPort: 9100}
          readinessProbe:
            tcpSocket: {port: metrics}
            periodSeconds: 2
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {cpu: "1", memory: 512Mi}
          volumeMounts:
            - {name: agent, mountPath: /agent, readOnly: true}
            - {name: config, mountPath: /config, readOnly: true}
      volumes:
        - name: agent
          configMap: {name: {{ .Values.archive }}}
        - name: config
          configMap: {name: mesh-probe-nodes}
{{- if .Values.nodes.networkPolicies }}
---
# Only the agents may report, and only monitoring may read the metrics. meshkit uses port forwards, which need no rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mesh-probe-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- include "schedule.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "nodes.collectorSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "nodes.agentSelector" . | nindent 14 }}
      ports:
        - {port: 9181, protocol: TCP}
    - from:
        - namespaceSelector:
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: {{ prepend (ternary $monitoring.namespaces list $monitoring.enabled) "kube-system" | toJson }}
      ports:
        - {port: 9100, protocol: TCP}
{{- end }}
{{- if and $monitoring.enabled $monitoring.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: mesh-probe-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (deepCopy $monitoring.serviceMonitor.labels) (include "schedule.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "nodes.collectorSelector" . | nindent 6 }}
  endpoints:
    - {port: metrics, path: /metrics, interval: {{ $monitoring.serviceMonitor.intervalSeconds }}s}
{{- end }}
{{- end }}
