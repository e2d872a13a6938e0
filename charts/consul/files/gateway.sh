# Register the mesh gateway in the catalog, then write Envoy's bootstrap configuration. In a secondary, registering fails
# until the token is replicated from the primary, so retry it and log each new reason.
set -eu
umask 077
# The first process of a container ignores SIGTERM by default. Without servers, a deleted pod would use its whole grace period.
trap 'exit 143' TERM
case $LAN_ADDRESS in
  '$('*) echo "the mesh gateway's Service did not exist when this pod started: $LAN_ADDRESS has no value"; exit 1 ;;
esac
work=/envoy

{ printf 'X-Consul-Token: '; cat "$CONSUL_HTTP_TOKEN_FILE"; } > "$work/header"
sed "s/@LAN_ADDRESS@/$LAN_ADDRESS/g" /config/registration.json > "$work/registration.json"

# meshkit's keeper writes "OLD NEW" while the load balancer has another address than the one in the Helm values.
if [ -s /addresses/moved ] && read -r old new < /addresses/moved && [ "$old" = "${WAN_ADDRESS%:*}" ]; then
  case $new in
    '' | *[!A-Za-z0-9.-]*) echo "ignoring an invalid address in ConfigMap mesh-gateway-addresses" ;;
    *)
      sed -i "s/\"$old\"/\"$new\"/" "$work/registration.json"
      WAN_ADDRESS=$new:${WAN_ADDRESS##*:}
      ;;
  esac
fi

# The connect timeout is short at first, because connections that start while kube-proxy updates its rules never succeed.
# But it includes DNS and TLS, which can be slow. So raise it after curl has timed out (exit code 28) 8 times in a row.
connect_s=0.4
timeouts=0
pause() {
  if [ "$1" = 28 ]; then timeouts=$((timeouts + 1)); else timeouts=0; fi
  [ "$timeouts" -lt 8 ] || connect_s=4
  sleep 0.25
}

register() {
  last=
  until reason=$(curl --silent --show-error --fail-with-body --connect-timeout "$connect_s" --max-time 5 --cacert "$CONSUL_CACERT" \
    --connect-to "$CONSUL_TLS_SERVER_NAME:8501:$SERVER_HOST:8501" --request PUT --header "@$work/header" \
    --data-binary "@$work/$1" "https://$CONSUL_TLS_SERVER_NAME:8501/v1/catalog/register" 2>&1); do
    code=$?
    [ "$reason" = "$last" ] || echo "not registered yet: $reason"
    last=$reason
    pause "$code"
  done
}

echo '{"data_dir": "/tmp", "bind_addr": "127.0.0.1", "performance": {"enable_xds_load_balancing": false}}' > "$work/xds.json"
spare_entries=0
consul validate -quiet "$work/xds.json" > /dev/null 2>&1 || spare_entries=$(cat /config/spare-entries)
[ "$spare_entries" = 0 ] || touch /tmp/old-consul  # for limits.sh

register registration.json
# Servers without that setting limit their xDS streams by the number of Envoys in the catalog, where all gateway pods
# share one entry.
for number in $(seq "$spare_entries"); do
  sed -e "s/@NUMBER@/$number/" -e "s/@LAN_ADDRESS@/$LAN_ADDRESS/" /config/spare.json > "$work/spare.json"
  register spare.json
done
rm "$work/header"
echo "registered with LAN address $LAN_ADDRESS and WAN address $WAN_ADDRESS"

# Start Envoy after the datacenter has its Connect CA. Before that, Consul rejects Envoy, which then waits longer each time.
until roots=$(curl --silent --fail --connect-timeout "$connect_s" --max-time 5 --cacert "$CONSUL_CACERT" \
  --connect-to "$CONSUL_TLS_SERVER_NAME:8501:$SERVER_HOST:8501" \
  "https://$CONSUL_TLS_SERVER_NAME:8501/v1/connect/ca/roots") && echo "$roots" | grep -q '"ActiveRootID": *"[^"]'; do
  pause $?
done

# Older versions of Consul don't check Envoy's version, and lack this flag.
any_envoy=-ignore-envoy-compatibility
consul connect envoy -help 2>&1 | grep -q -e "$any_envoy" || any_envoy=
CONSUL_HTTP_ADDR="https://$SERVER_HOST:8501" consul connect envoy -gateway=mesh -proxy-id=mesh-gateway \
  -node-name="$NODE_NAME" -grpc-addr="https://$SERVER_HOST:8503" -grpc-ca-file="$CONSUL_CACERT" \
  -envoy-ready-bind-address="$POD_IP" -envoy-ready-bind-port=20200 $any_envoy \
  -bootstrap > "$work/bootstrap.json"

edit() { # edit PATTERN REPLACEMENT: change the bootstrap configuration, which has another shape in some versions
  if ! grep -q "$1" "$work/bootstrap.json"; then
    echo "can't adapt Envoy's bootstrap configuration from this Consul version: no line matches $1"
    exit 1
  fi
  sed -i "s|$1|$2|" "$work/bootstrap.json"
}

# Before Consul 1.21, a server with too many xDS streams tells Envoy to use another one. Envoy then needs a new connection,
# because the old one always leads to the same server.
protocol='"explicit_http_config": {'
grep -q "$protocol" "$work/bootstrap.json" || protocol='"http2_protocol_options": {'
edit "$protocol" '"common_http_protocol_options": {"max_requests_per_connection": 1}, &'

# Ping the server, because the connection stays open if the server's node is lost. Envoy would then keep its old
# configuration forever. Consul closes connections with pings more often than every 15 s.
edit '"http2_protocol_options": {' '&"connection_keepalive": {"interval": "16s", "timeout": "8s"}'

# Stay ready while Envoy refuses new connections. Otherwise, a load balancer could close the open ones too.
edit '"name": "envoy_ready_listener",' '& "bypass_overload_manager": true,'

# Read the servers' CA from its file, also after meshkit has replaced it. The bootstrap configuration contains a copy, with
# which Envoy could not connect again until it restarts.
cat > "$work/ca.json" << END
{"resources": [{"@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret", "name": "ca",
  "validation_context": {"trusted_ca": {"filename": "$CONSUL_CACERT"}, "watched_directory": {"path": "${CONSUL_CACERT%/*}"}}}]}
END
edit '"validation_context": {' '"validation_context_sds_secret_config": {"name": "ca",'
edit '"trusted_ca": {' '"sds_config": {'
edit '"inline_string": "-----BEGIN.*' "\"path_config_source\": {\"path\": \"$work/ca.json\"}"

# Let Envoy resolve the servers' Service. Consul has resolved it only once, but a re-created Service has another address.
servers='/"name": "local_agent"/,/"port_value"/'
sed -i -e "${servers}s|\"type\": \"STATIC\"|\"type\": \"LOGICAL_DNS\", \"dns_lookup_family\": \"V4_PREFERRED\"|" \
  -e "${servers}s|\"address\": \"[^\"]*\"|\"address\": \"$SERVER_HOST\"|" "$work/bootstrap.json"
