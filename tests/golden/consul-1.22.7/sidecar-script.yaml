calls:
- curl --silent --connect-timeout 0.4 --max-time 5 --cacert /consul/tls/ca/ca.crt --connect-to server.aks.consul:8501:consul-server-api:8501
  --show-error --fail-with-body --request PUT --header @envoy/header --data-binary @envoy/service.json https://server.aks.consul:8501/v1/catalog/register
- curl --silent --connect-timeout 0.4 --max-time 5 --cacert /consul/tls/ca/ca.crt --connect-to server.aks.consul:8501:consul-server-api:8501
  --fail --header @envoy/header https://server.aks.consul:8501/v1/catalog/service/proxy
- curl --silent --connect-timeout 0.4 --max-time 5 --cacert /consul/tls/ca/ca.crt --connect-to server.aks.consul:8501:consul-server-api:8501
  --show-error --fail-with-body --request PUT --header @envoy/header --data-binary @envoy/sidecar.json https://server.aks.consul:8501/v1/catalog/register
- curl --silent --connect-timeout 0.4 --max-time 5 --cacert /consul/tls/ca/ca.crt --connect-to server.aks.consul:8501:consul-server-api:8501
  --fail https://server.aks.consul:8501/v1/connect/ca/roots
- consul connect envoy -proxy-id=proxy -node-name=node -grpc-addr=https://consul-server-api:8503 -grpc-ca-file=/consul/tls/ca/ca.crt
  -envoy-ready-bind-address=192.0.2.20 -envoy-ready-bind-port=20200 -ignore-envoy-compatibility -bootstrap
envoy/bootstrap.json:
  listener:
    address: {}
    name: envoy_ready_listener
  transport_socket:
    typed_config:
      common_tls_context:
        validation_context_sds_secret_config:
          name: ca
          sds_config:
            path_config_source:
              path: envoy/ca.json
  typed_extension_protocol_options:
    HttpProtocolOptions:
      common_http_protocol_options:
        max_requests_per_connection: 1
      explicit_http_config:
        http2_protocol_options:
          connection_keepalive:
            interval: 16s
            timeout: 8s
envoy/ca.json:
  resources:
  - '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
    name: ca
    validation_context:
      trusted_ca:
        filename: /consul/tls/ca/ca.crt
      watched_directory:
        path: /consul/tls/ca
