# Envoy merges this into the bootstrap configuration that bootstrap.sh writes.
static_resources:
  listeners:
    # Consul has no settings for its listener's idle timeout of one hour, keepalives and buffers. This listener has the same
    # name, so Envoy ignores Consul's listener, and uses only Consul's clusters.
    - name: all-interfaces:0.0.0.0:8443
      address:
        socket_address: {address: 0.0.0.0, port_value: 8443}
      per_connection_buffer_limit_bytes: 65536
      socket_options:
        # Close the connections of a dead client after 2 minutes.
        - {description: SO_KEEPALIVE, level: 1, name: 9, int_value: 1}
        - {description: TCP_KEEPIDLE, level: 6, name: 4, int_value: 60}
        - {description: TCP_KEEPINTVL, level: 6, name: 5, int_value: 15}
        - {description: TCP_KEEPCNT, level: 6, name: 6, int_value: 4}
        # Otherwise, the kernel holds up to 4 MiB for each client that has stopped reading. With 512 KiB or less, a third
        # of the send buffer stays empty, and one download at 70 ms is 15% slower.
        - {description: TCP_NOTSENT_LOWAT, level: 6, name: 25, int_value: 1048576}
      listener_filters:
        - name: envoy.filters.listener.tls_inspector
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
      filter_chains:
        - filters:
            # Consul names the cluster of a local service or server after the whole SNI. The clusters of another datacenter
            # are DATACENTER.internal.TRUST_DOMAIN and server.DATACENTER.consul, with which the SNI ends.
            - name: envoy.filters.network.set_filter_state
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
                on_new_connection:
                  - object_key: envoy.tcp_proxy.cluster
                    format_string:
                      text_format_source:
                        inline_string: >-
                          %CEL(connection.requested_server_name.matches('(?:^|[.])(@DC@[.]internal[.][^.]+|server[.]@DC@)[.]consul$')
                          ? connection.requested_server_name
                          : re.extract(connection.requested_server_name, '(?:^|[.])(([^.]+[.]internal|server)[.][^.]+[.]consul)$', r'\1'))%
                  # The gateway starts no TLS, so this name only gives each connection its own pool. In a shared pool, each
                  # failed attempt fails all connections that are waiting.
                  - object_key: envoy.network.upstream_server_name
                    format_string:
                      text_format_source: {inline_string: "%CONNECTION_ID%"}
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                # meshkit reads this filter's counter downstream_cx_no_route when it replaces a gateway.
                stat_prefix: mesh_gateway_local.all-interfaces
                cluster: none
                idle_timeout: 0s
                # Each attempt can reach another node, because Services and load balancers notice a lost one only later.
                max_connect_attempts: 5
cluster_manager:
  upstream_bind_config:
    socket_options:
      # The times of these keepalives are those of proxy-defaults between gateways, and the kernel's otherwise.
      - {description: SO_KEEPALIVE, level: 1, name: 9, int_value: 1}
      - {description: TCP_NOTSENT_LOWAT, level: 6, name: 25, int_value: 1048576}
# Refuse new connections before the kernel kills Envoy. Open connections stay, also those of Consul's servers. The kernel's
# buffers count toward the container's limit too, but Envoy 1.36 can't read the usage of its cgroup. So leave them half.
overload_manager:
  refresh_interval: 0.1s
  resource_monitors:
    - name: envoy.resource_monitors.fixed_heap
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig
        max_heap_size_bytes: $(MEMORY_LIMIT)
  loadshed_points:
    - name: envoy.load_shed_points.tcp_listener_accept
      triggers:
        - name: envoy.resource_monitors.fixed_heap
          threshold: {value: 0.5}
# The labels of Prometheus metrics, named as in the official chart. The mesh probe's alerts and dashboard select by the source.
stats_config:
  stats_tags:
    - {tag_name: local_cluster, fixed_value: mesh-gateway}
    - {tag_name: consul.source.service, fixed_value: mesh-gateway}
    - {tag_name: consul.source.namespace, fixed_value: default}
    - {tag_name: consul.source.partition, fixed_value: default}
    - {tag_name: consul.source.datacenter, fixed_value: "@DC@"}
    # A local service's cluster is [SUBSET.]SERVICE.default.DATACENTER.internal.TRUST_DOMAIN.consul. Envoy removes a pattern's
    # first group from the metric's name, and makes the second one the label.
    - tag_name: consul.destination.service_subset
      regex: '^cluster\.((?:([^.]+)\.)?[^.]+\.default\.[^.]+\.internal\.[^.]+\.consul\.)'
    - tag_name: consul.destination.service
      regex: '^cluster\.((?:[^.]+\.)?([^.]+)\.default\.[^.]+\.internal\.[^.]+\.consul\.)'
    - tag_name: consul.destination.namespace
      regex: '^cluster\.(.+\.(default)\.[^.]+\.internal\.[^.]+\.consul\.)'
    - tag_name: consul.destination.datacenter
      regex: '^cluster\.(.+\.default\.([^.]+)\.internal\.[^.]+\.consul\.)'
    - tag_name: consul.destination.target
      regex: '^cluster\.((.+\.default\.[^.]+)\.internal\.[^.]+\.consul\.)'
    - tag_name: consul.destination.full_target
      regex: '^cluster\.((.+\.default\.[^.]+\.internal\.[^.]+)\.consul\.)'
# The watchdogs only count stalls. By default, they wake up each thread ten times a second.
watchdogs:
  main_thread_watchdog: {miss_timeout: 60s, megamiss_timeout: 120s}
  worker_watchdog: {miss_timeout: 60s, megamiss_timeout: 120s}
# For limits.sh.
layered_runtime:
  layers:
    - {name: admin, admin_layer: {}}
