# Alerting rules for lost data that only a command can restore. The chart replaces names between @ as in rules.yaml.
groups:
  - name: mesh-repairs
    rules:
      - alert: MeshConsulDataLost
        expr: min by (src_cluster) (meshkit_keeper_consul_data_missing{data="tokens"}) == 1
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "the Consul servers of the primary {{ $labels.src_cluster }} have lost meshkit's tokens"
          description: >-
            Requests between clusters fail when pods restart or certificates expire.
            If only a token was deleted, meshkit federate creates it again.
            If the servers have lost their volumes, restore the latest backup: meshkit restore FILE
      - alert: MeshConsulCatalogLost
        expr: min by (src_cluster) (meshkit_keeper_consul_data_missing{data="catalog"}) == 1
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "Consul's catalog in {{ $labels.src_cluster }} lacks the mesh probe"
          description: >-
            The servers may have lost their volumes, and with them the entries of your own services.
            If so, restart the servers of the other datacenters, which would miss a new address of this gateway.
            To register meshkit's pods again, run: meshkit federate
