# Register a service and its sidecar in the catalog with this pod's address, then write Envoy's bootstrap
# configuration. Registering fails until this datacenter knows the token, so retry it and log each new reason.
set -eu
umask 077
work=/envoy
{ printf 'X-Consul-Token: '; cat "$CONSUL_HTTP_TOKEN_FILE"; } > "$work/header"

# The connect timeout is short at first, because connections that start while kube-proxy updates its rules never succeed.
# But it includes DNS and TLS, which can be slow. So raise it after curl has timed out (exit code 28) 8 times in a row.
connect_s=0.4
timeouts=0
pause() {
  if [ "$1" = 28 ]; then timeouts=$((timeouts + 1)); else timeouts=0; fi
  [ "$timeouts" -lt 8 ] || connect_s=4
  sleep 0.25
}

request() { # request PATH [OPTION...]: call Consul's API
  url="https://$CONSUL_TLS_SERVER_NAME:8501/v1/$1"
  shift
  curl --silent --connect-timeout "$connect_s" --max-time 5 --cacert "$CONSUL_CACERT" \
    --connect-to "$CONSUL_TLS_SERVER_NAME:8501:$SERVER_HOST:8501" "$@" "$url"
}

register() {
  name=$1
  sed "s/@POD_IP@/$POD_IP/g" "/config/$name.json" > "$work/$name.json"
  last=
  until reason=$(request catalog/register --show-error --fail-with-body --request PUT --header "@$work/header" \
    --data-binary "@$work/$name.json" 2>&1); do
    code=$?
    [ "$reason" = "$last" ] || echo "$name not registered yet: $reason"
    last=$reason
    pause "$code"
  done
}

register service
earlier=$(request "catalog/service/$PROXY_ID" --fail --header "@$work/header") || earlier=unknown
register sidecar
rm "$work/header"
echo "registered with $POD_IP"

# Start Envoy after the datacenter has its Connect CA. Before that, Consul rejects Envoy, which then waits longer each time.
until roots=$(request connect/ca/roots --fail) && echo "$roots" | grep -q '"ActiveRootID": *"[^"]'; do
  pause $?
done

# Older versions of Consul don't check Envoy's version, and lack this flag.
any_envoy=-ignore-envoy-compatibility
consul connect envoy -help 2>&1 | grep -q -e "$any_envoy" || any_envoy=
CONSUL_HTTP_ADDR="https://$SERVER_HOST:8501" consul connect envoy -proxy-id="$PROXY_ID" -node-name="$NODE_NAME" \
  -grpc-addr="https://$SERVER_HOST:8503" -grpc-ca-file="$CONSUL_CACERT" \
  -envoy-ready-bind-address="$POD_IP" -envoy-ready-bind-port=20200 $any_envoy \
  -bootstrap > "$work/bootstrap.json"

edit() { # edit PATTERN REPLACEMENT: change the bootstrap configuration, which has another shape in some versions
  if ! grep -q "$1" "$work/bootstrap.json"; then
    echo "can't adapt Envoy's bootstrap configuration from this Consul version: no line matches $1"
    exit 1
  fi
  sed -i "s|$1|$2|" "$work/bootstrap.json"
}

# A server with too many xDS streams tells Envoy to use another one. Envoy then needs a new connection, because the old one
# always leads to the same server.
protocol='"explicit_http_config": {'
grep -q "$protocol" "$work/bootstrap.json" || protocol='"http2_protocol_options": {'
edit "$protocol" '"common_http_protocol_options": {"max_requests_per_connection": 1}, &'

# Ping the server, because the connection stays open if the server's node is lost. Envoy would then keep its old
# configuration forever. Consul closes connections with pings more often than every 15 s.
edit '"http2_protocol_options": {' '&"connection_keepalive": {"interval": "16s", "timeout": "8s"}'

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

# A datacenter's first sidecar waits briefly for its upstreams' datacenters, which may still be joining. After failed queries,
# Consul pauses longer each time, and Envoy gets no listeners meanwhile. Later pods must also start quickly in an outage.
if [ "$earlier" = "[]" ]; then
  end=$(($(date +%s) + 15))
  for datacenter in $(sed -n 's/.*"Datacenter": *"\([^"]*\)".*/\1/p' "$work/sidecar.json"); do
    until [ "$(date +%s)" -ge "$end" ] || request "status/leader?dc=$datacenter" --fail > /dev/null; do
      pause $?
    done
  done
fi
