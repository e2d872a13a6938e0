apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "probe.labels" . | nindent 4 }}
spec:
  replicas: 1
  # The catalog has only one address of the probe, so two pods would overwrite each other's.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "probe.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "probe.labels" . | nindent 8 }}
        {{- include "probe.noMeshLabels" . | nindent 8 }}
      annotations:
        {{- with include "probe.noMeshAnnotations" (tpl (.Values.annotations | default "") $) | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        meshkit.dev/config-checksum: {{ include (print $.Template.BasePath "/configmap.yaml") . | sha256sum }}
        {{- $ports := dict }}
        {{- range .Values.upstreams }}{{ $_ := set $ports .datacenter .port }}{{ end }}
        meshkit.dev/upstream-ports: {{ toJson $ports | quote }}
        {{- if and .Values.agent.enabled .Values.monitoring.enabled (not .Values.monitoring.serviceMonitor.enabled) }}
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ include "probe.agentPort" . | quote }}
        {{- end }}
        {{- with .Values.annotations }}
        {{- tpl . $ | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      enableServiceLinks: false
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "probe.podSecurity" . | nindent 8 }}
        {{- if .Values.agent.enabled }}
        # Let the agent's group send ICMP echo requests without a capability.
        sysctls: [{name: net.ipv4.ping_group_range, value: "1000 1000"}]
        {{- end }}
      {{- if .Values.mesh }}
      initContainers:
        - name: register
          image: {{ .Values.imageConsul }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [/bin/sh, /config/sidecar.sh]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: PROXY_ID, value: {{ .Values.service }}-sidecar-proxy}
            - {name: NODE_NAME, value: mesh-probe}
            - {name: SERVER_HOST, value: {{ .Values.consulName }}-server-api}
            - {name: CONSUL_CACERT, value: /consul/tls/ca/ca.crt}
            - {name: CONSUL_TLS_SERVER_NAME, value: server.{{ .Values.datacenter }}.consul}
            - {name: CONSUL_HTTP_TOKEN_FILE, value: /secrets/token/value}
          securityContext: {{- include "probe.containerSecurity" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: envoy, mountPath: /envoy}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: token, mountPath: /secrets/token, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      {{- end }}
      containers:
        {{- if .Values.mesh }}
        - name: echo
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [/usr/local/bin/envoy]
          args: [--config-path, /config/echo.json, {{ include "probe.envoyOptions" . }}]
          securityContext: {{- include "probe.containerSecurity" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
        - name: sidecar
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [/usr/local/bin/envoy]
          args: [--config-path, /envoy/bootstrap.yaml, {{ include "probe.envoyOptions" . }}]
          ports:
            - {name: sidecar, containerPort: 20000}
            {{- range .Values.upstreams }}
            - {name: upstream-{{ .port }}, containerPort: {{ .port }}}
            {{- end }}
          readinessProbe:
            # Envoy is LIVE as soon as it has its first configuration from the server.
            httpGet: {path: /ready, port: 20200}
            periodSeconds: 1
            failureThreshold: 3
          securityContext: {{- include "probe.containerSecurity" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: envoy, mountPath: /envoy, readOnly: true}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: tmp, mountPath: /tmp}
        {{- end }}
        {{- if .Values.agent.enabled }}
        # Starts last. In a mesh, it has no readiness probe, because the pod must be ready even if the agent does not respond.
        - name: agent
          image: {{ .Values.imagePython }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [python3, /agent/agent.zip, serve, --config, /config/agent.json]
          {{- if .Values.mesh }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          {{- end }}
          ports:
            - {name: agent, containerPort: {{ include "probe.agentPort" . }}}
          {{- if not .Values.mesh }}
          readinessProbe:
            tcpSocket: {port: {{ include "probe.responderPort" . }}}
            periodSeconds: 2
          {{- end }}
          livenessProbe:
            # The agent restarts a prober that ends. If the agent or its prober hangs for two minutes, restart the container.
            httpGet: {path: /health, port: agent}
            initialDelaySeconds: 30
            timeoutSeconds: 5
            failureThreshold: 12
          securityContext: {{- include "probe.agentSecurity" . | nindent 12 }}
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
          volumeMounts:
            - {name: agent, mountPath: /agent, readOnly: true}
            - {name: config, mountPath: /config, readOnly: true}
            {{- if .Values.mesh }}
            - {name: ca, mountPath: /consul/tls/ca, readOnly: true}
            - {name: token, mountPath: /secrets/token, readOnly: true}
            {{- end }}
            - {name: api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: identity, mountPath: /identity}
            - {name: data, mountPath: /data}
            - {name: agent-tmp, mountPath: /tmp}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ .Release.Name }}}
        {{- if .Values.mesh }}
        - name: envoy
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
        - name: tmp
          emptyDir: {sizeLimit: 16Mi}
        - name: ca
          secret:
            secretName: {{ .Values.caCert.secretName }}
            defaultMode: 0440
            items: [{key: {{ .Values.caCert.secretKey }}, path: ca.crt}]
        - name: token
          secret:
            secretName: {{ .Values.aclToken.secretName }}
            defaultMode: 0440
            items: [{key: {{ .Values.aclToken.secretKey }}, path: value}]
        {{- end }}
        {{- if .Values.agent.enabled }}
        - name: agent
          configMap: {name: {{ .Values.agent.archive }}}
        - name: identity
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: data
          emptyDir: {sizeLimit: 4Mi}
        - name: agent-tmp
          emptyDir: {sizeLimit: 16Mi}
        - name: api
          projected:
            defaultMode: 0440
            sources:
              # A re-created service account invalidates the token, so use the shortest lifetime.
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
