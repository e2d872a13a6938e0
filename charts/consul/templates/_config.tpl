{{/*
The servers' configuration without secrets. files/server.sh adds those from mounted files.

leave_on_terminate is off, because other datacenters remove servers that leave, and never join a primary again whose only
server has left (hashicorp/consul#12658). If a server just stops, they wait for it. For the same reason, autopilot must not
replace a server that restarts. auto_reload_config loads the certificates that the keeper installs. By default, servers
stop trying to reach a failed datacenter after 72 hours, and join it again only when they restart.
*/}}
{{- define "consul.config" -}}
{{- $g := .Values.global -}}
{{- $replicas := int .Values.server.replicas -}}
{{- $acl := dict "enabled" true "default_policy" "deny" "down_policy" "extend-cache" "enable_token_persistence" false -}}
{{- if not (include "consul.isPrimary" .) -}}
{{- $_ := set $acl "enable_token_replication" true -}}
{{- end -}}
{{- $config := dict
  "datacenter" $g.datacenter
  "primary_datacenter" (include "consul.primary" .)
  "domain" "consul"
  "server" true
  "data_dir" "/consul/data"
  "bind_addr" "0.0.0.0"
  "client_addr" "0.0.0.0"
  "log_level" $g.logLevel
  "bootstrap_expect" $replicas
  "retry_interval" "1s"
  "retry_interval_wan" "250ms"
  "reconnect_timeout_wan" "87600h"
  "disable_update_check" true
  "auto_reload_config" true
  "leave_on_terminate" false
  "performance" (dict "raft_multiplier" 1)
  "ports" (dict "http" -1 "https" 8501 "grpc" -1 "grpc_tls" 8503 "server" 8300 "serf_lan" 8301 "serf_wan" 8302 "dns" 8600)
  "recursors" $g.recursors
  "dns_config" (dict "allow_stale" true "node_ttl" "5s" "service_ttl" (dict "*" "5s"))
  "tls" (dict
    "defaults" (dict "verify_outgoing" true "ca_file" "/consul/tls/ca/ca.crt" "cert_file" "/consul/tls/server/tls.crt" "key_file" "/consul/tls/server/tls.key")
    "internal_rpc" (dict "verify_incoming" true "verify_server_hostname" true))
  "connect" (dict "enabled" true "enable_mesh_gateway_wan_federation" $g.federation.enabled)
  "acl" $acl
-}}
{{- /* A primary's first leader would give a management token to a caller that is faster than initial_management. */ -}}
{{- $_ := set $config "http_config" (dict "block_endpoints" (list "/v1/acl/bootstrap")) -}}
{{- if include "consul.hasServerMetrics" . -}}
{{- $_ := set $config "telemetry" (include "consul.telemetry" . | fromYaml) -}}
{{- end -}}
{{- if gt $replicas 1 -}}
{{- $_ := set $config "autopilot" (dict "min_quorum" $replicas) -}}
{{- end -}}
{{- if include "consul.isPrimary" . -}}
{{- $defaults := dict "kind" "proxy-defaults" "name" "global" "mesh_gateway" (dict "mode" "local") -}}
{{- $_ := set $config "config_entries" (dict "bootstrap" (list $defaults)) -}}
{{- else -}}
{{- $relay := ternary (list (printf "%s-primary-relay.%s.svc:8443" $g.name .Release.Namespace)) list $g.federation.primaryRelay -}}
{{- $_ := set $config "primary_gateways" (concat $g.federation.primaryGateways $relay | default list) -}}
{{- $_ := set $config "primary_gateways_interval" "1s" -}}
{{- end -}}
{{- mergeOverwrite $config (include "consul.extraConfig" . | fromJson) | toPrettyJson -}}
{{- end }}

{{/* fromJson does not fail, but returns the error under the key "Error", which Consul does not have. */}}
{{- define "consul.extraConfig" -}}
{{- $text := tpl .Values.server.extraConfig . -}}
{{- with (fromJson $text).Error -}}
{{- fail (printf "server.extraConfig is not a JSON object: %s" .) -}}
{{- end -}}
{{- $text -}}
{{- end }}
