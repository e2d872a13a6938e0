{{/* Templates of the official chart, which users' affinity and annotations may contain. */}}
{{- define "consul.name" -}}consul{{- end }}
{{- define "consul.fullname" -}}{{ .Values.global.name }}{{- end }}

{{/* Labels of the official chart. */}}
{{- define "consul.selector" -}}
app: consul
component: {{ .component }}
release: {{ .root.Release.Name }}
{{- end }}

{{/* Pods lack the chart's version, because each version of meshkit would restart the servers and gateways. */}}
{{- define "consul.podLabels" -}}
{{ include "consul.selector" . }}
heritage: {{ .root.Release.Service }}
{{- end }}

{{/* Flux appends "+COMMIT" to the version, but labels can't contain "+". */}}
{{- define "consul.labels" -}}
{{ include "consul.selector" . }}
chart: {{ .root.Chart.Name }}-{{ .root.Chart.Version | splitList "+" | first }}
heritage: {{ .root.Release.Service }}
{{- end }}

{{- define "consul.primary" -}}
{{ .Values.global.federation.primaryDatacenter | default .Values.global.datacenter }}
{{- end }}

{{- define "consul.isPrimary" -}}
{{ if eq (include "consul.primary" .) .Values.global.datacenter }}true{{ end }}
{{- end }}

{{/* The environment variable in which the kubelet passes a Service's address to pods: (dict "name" NAME). */}}
{{- define "consul.addressVariable" -}}
{{ .name | upper | replace "-" "_" }}_SERVICE_HOST
{{- end }}

{{/* The security context of every container. */}}
{{- define "consul.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{- define "consul.podSecurity" -}}
runAsNonRoot: true
runAsUser: 100
runAsGroup: 1000
fsGroup: 1000
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{/* Affinity, tolerations and other placement settings of pods: (dict "root" $ "component" NAME "part" VALUES). */}}
{{- define "consul.placement" -}}
{{- with .part.nodeSelector }}
nodeSelector:
  {{- tpl . $.root | nindent 2 }}
{{- end }}
{{- with .part.tolerations }}
tolerations:
  {{- tpl . $.root | nindent 2 }}
{{- end }}
{{- with .part.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- tpl . $.root | nindent 2 }}
{{- end }}
{{- with .part.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
affinity:
  {{- if .part.affinity }}
  {{- tpl .part.affinity .root | nindent 2 }}
  {{- else }}
  podAntiAffinity:
    # Not required, so that a cluster with one node can run all pods.
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
      - weight: {{ $weight }}
        podAffinityTerm:
          topologyKey: {{ $key }}
          labelSelector:
            matchLabels: {{- include "consul.selector" $ | nindent 14 }}
      {{- end }}
  {{- end }}
{{- end }}

{{/* A container that keeps the pod's network for up to .seconds after SIGTERM, while .port has a socket that listens (0A), is
connected (01) or waits for its peer to close (04, 05).

Servers keep a pool of gossip connections and never read from them, so they don't notice that the other end has closed one.
While the pod exists, its kernel answers the next packet with a reset. Afterwards, a server would resend data for 15 minutes
and repeatedly mark other servers as failed. Servers try their connections one after the other, so no fixed time is both
short and sufficient.

The optional command .job runs in the background. */}}
{{- define "consul.shutdownDelay" -}}
- name: shutdown-delay
  image: {{ .root.Values.global.image }}
  imagePullPolicy: {{ .root.Values.global.imagePullPolicy }}
  command:
    - /bin/sh
    - -c
    - |
      is_used() { grep -qs ':{{ printf "%04X" .port }} [0-9A-F:]* 0[A145] ' /proc/net/tcp /proc/net/tcp6; }
      trap 'for _ in $(seq {{ .seconds }}); do is_used || break; sleep 1; done; exit 0' TERM
      {{- with .job }}
      {{ . }} &
      {{- end }}
      while :; do sleep 3600 & wait $!; done
  securityContext: {{- include "consul.containerSecurity" .root | nindent 4 }}
  resources: {requests: {cpu: 1m, memory: 4Mi}, limits: {memory: 32Mi}}
{{- end }}

{{/* Keep the proxies of Istio (sidecar and ambient), Linkerd and Consul's injector out of a pod. They would accept each
connection themselves. */}}
{{- define "consul.noMeshLabels" -}}
sidecar.istio.io/inject: "false"
istio.io/dataplane-mode: none
{{- end }}

{{/* The argument is the text of the user's annotations, whose keys are left out. */}}
{{- define "consul.noMeshAnnotations" -}}
{{- range $key, $value := dict "consul.hashicorp.com/connect-inject" "false" "linkerd.io/inject" "disabled" }}
{{- if not (hasKey (fromYaml $) $key) }}
{{ $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Runtime settings that keep Envoy from passing a reset on, which would drop the data that came before it. Older
versions don't pass resets on, and log an error for these settings. */}}
{{- define "consul.resetGuards" -}}
{{- $name := .Values.global.imageEnvoy | splitList "@" | first | splitList "/" | last -}}
{{- $version := regexFind "[1-9][0-9]*[.][1-9][0-9]*" $name | default "0.0" -}}
{{- if semverCompare ">=1.38" $version }}
envoy.reloadable_features.propagate_upstream_rst_through_tunneled_tcp_proxy: false
{{- end }}
{{- if semverCompare ">=1.40" $version }}
envoy.reloadable_features.propagate_downstream_rst_to_upstream: false
{{- end }}
{{- end }}
