# Raise Envoy's default limits of 1,024 connections for each cluster, if the file $1 exists. Older versions of Consul ignore
# the gateway's service-defaults. Envoy's runtime keys have no wildcards, so keep looking for new clusters.
[ -e "$1" ] || exit 0
admin() { curl --silent --max-time 5 --noproxy '*' "$@"; }

pause=2
while sleep $pause; do
  pause=10
  admin http://127.0.0.1:19000/clusters |
    sed -nE 's/^(.*\.consul)::default_priority::(max_connections|max_pending_requests)::1024$/circuit_breakers.\1.default.\2/p' |
    while read -r key; do
      admin --request POST "http://127.0.0.1:19000/runtime_modify?$key=20000" > /dev/null
    done
done
