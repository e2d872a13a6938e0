# Write the secret part of the configuration from mounted Secrets to a volume in memory, then start the server. So no
# secret is in a ConfigMap, an environment variable or a command line. An init container would delay each start by a second.
set -eu
secrets=/consul/secret-config/secrets.json

token() { # print the member NAME of acl.tokens if its Secret is mounted
  [ -s "/secrets/$1/value" ] || return 0
  printf '%s"%s": "%s"' "$separator" "$1" "$(cat "/secrets/$1/value")"
  separator=', '
}

(
  umask 077
  {
    printf '{"encrypt": "%s", "acl": {"tokens": {' "$(cat /secrets/gossip/value)"
    separator=
    for name in initial_management replication agent dns; do token "$name"; done
    printf '}}}\n'
  } > "$secrets"
)

# Consul limits the xDS streams per server, based on the number of Envoys in the catalog. All gateway pods share one catalog
# entry, so the limit is too low, and the servers would reject some Envoys. Turn the limit off if this Consul has the key.
xds=/consul/secret-config/xds.json
required=/consul/secret-config/required.json # only for "consul validate", which needs these keys
echo '{"performance": {"enable_xds_load_balancing": false}}' > "$xds"
echo '{"data_dir": "/tmp", "bind_addr": "127.0.0.1"}' > "$required"
if ! consul validate -quiet "$required" "$xds"; then
  echo "warning: this Consul version limits xDS streams and may reject gateway pods; use Consul 1.21 or later, or one gateway pod"
  echo '{}' > "$xds"
fi

exec consul agent "-config-file=$secrets" "-config-file=$xds" "$@"
