{{- if include "keeper.isEnabled" . }}
{{- $port := include "probe.agentPort" . }}
{{- $isMonitored := and .Values.agent.enabled .Values.monitoring.enabled }}
{{- $monitor := .Values.monitoring.serviceMonitor }}
{{- $settings := dict "datacenter" .Values.datacenter "primary" .Values.keeper.primary "namespace" .Release.Namespace }}
{{- $gateway := .Values.keeper.gateway }}
{{- $gatewayToken := ternary $gateway.aclToken .Values.aclToken $gateway.registers }}
{{- $_ := set $settings "registers_gateway" $gateway.registers }}
{{- $_ := set $settings "follows_service" $gateway.followService }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "keeper.metadata" . | nindent 2 }}
automountServiceAccountToken: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
---
# The keeper can't re-create a deleted Secret, because "create" would give it the token of any service account.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "keeper.metadata" . | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [meshkit-ca, meshkit-future-certs]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [meshkit-server-cert]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "keeper.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-keeper}
subjects:
  - {kind: ServiceAccount, name: mesh-keeper, namespace: {{ .Release.Namespace }}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "keeper.metadata" . | nindent 2 }}
spec:
  replicas: 1
  # An update needs no room in a quota.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {app: mesh-keeper}
  template:
    metadata:
      labels: {{- include "keeper.labels" . | nindent 8 }}
        {{- include "probe.noMeshLabels" . | nindent 8 }}
      annotations:
        {{- with include "probe.noMeshAnnotations" (tpl (.Values.annotations | default "") $) | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        meshkit.dev/program: {{ .Values.keeper.archive }}
        {{- if and $isMonitored (not $monitor.enabled) }}
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ quote $port }}
        {{- end }}
        {{- with .Values.annotations }}
        {{- tpl . $ | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: mesh-keeper
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      enableServiceLinks: false
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      # Leave a lost node after 30 s instead of 5 minutes. Kubernetes uses a taint's first toleration, so yours come first.
      tolerations:
        {{- with .Values.tolerations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      securityContext: {{- include "probe.podSecurity" . | nindent 8 }}
      containers:
        - name: keeper
          image: {{ .Values.imagePython }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [python3, /keeper/keeper.zip, {{ toJson $settings | quote }}]
          ports:
            - {name: metrics, containerPort: {{ $port }}}
          readinessProbe:
            # The pod is ready while it can renew certificates. A minute of failures outlasts a restart of the API server.
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 20
          livenessProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 30
            timeoutSeconds: 5
            failureThreshold: 4
          securityContext: {{- include "probe.containerSecurity" . | nindent 12 }}
          resources: {{- toYaml .Values.keeper.resources | nindent 12 }}
          volumeMounts:
            - {name: keeper, mountPath: /keeper, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: gateway-token, mountPath: /secrets/gateway, readOnly: true}
            - {name: api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: keeper
          configMap: {name: {{ .Values.keeper.archive }}}
        - name: ca
          secret:
            secretName: {{ .Values.caCert.secretName }}
            defaultMode: 0440
            items: [{key: {{ .Values.caCert.secretKey }}, path: ca.crt}]
        - name: gateway-token
          secret:
            secretName: {{ $gatewayToken.secretName }}
            # The renewal of certificates needs no token.
            optional: true
            defaultMode: 0440
            items: [{key: {{ $gatewayToken.secretKey }}, path: value}]
        - name: api
          projected:
            defaultMode: 0440
            sources:
              # A re-created service account invalidates the token, so use the shortest lifetime.
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- if .Values.networkPolicies.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "keeper.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app: mesh-keeper}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: {{ prepend (ternary .Values.monitoring.namespaces list $isMonitored | default list) "kube-system" | toJson }}
      ports:
        - {port: {{ $port }}, protocol: TCP}
{{- end }}
{{- if and $isMonitored $monitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: mesh-keeper
  namespace: {{ .Release.Namespace }}
  labels: {{- merge (deepCopy $monitor.labels) (include "keeper.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {app: mesh-keeper}
  podMetricsEndpoints:
    - {port: metrics, path: /metrics, interval: {{ $monitor.intervalSeconds }}s}
{{- end }}
{{- end }}
