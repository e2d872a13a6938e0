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

# Each server limits its xDS streams to its share of the proxies in the catalog. All gateway pods share one catalog entry,
# so the limit is too low, and the servers would reject some Envoys. Consul 1.21.1 and later can turn the limit off.
xds=/consul/secret-config/xds.json
version=$(consul version | sed -n '1s/^Consul v//p')
case $version in
  1.1?.* | 1.20.* | 1.21.0*)
    echo "warning: Consul $version may reject mesh gateways if there is more than one; upgrade to 1.21.1 or later"
    echo '{}' > "$xds"
    ;;
  *) echo '{"performance": {"enable_xds_load_balancing": false}}' > "$xds" ;;
esac

exec consul agent "-config-file=$secrets" "-config-file=$xds" "$@"
