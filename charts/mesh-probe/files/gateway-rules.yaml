# Alerting rules for the addresses of mesh gateways, from the keeper's metrics. They wait as long as a repair may take.
groups:
  - name: gateway-addresses
    rules:
      - alert: MeshGatewayAddressOutdated
        expr: >-
          max by (src_cluster) (meshkit_gateway_address_outdated) == 1
          or max by (src_cluster) (meshkit_gateway_move_pending) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "other datacenters use an old address of the mesh gateway of {{ $labels.src_cluster }}"
          description: >-
            The load balancer has another address. With GitOps, commit the output of meshkit render first.
            Update all datacenters: meshkit federate
      - alert: MeshGatewayObjectMissing
        expr: max by (src_cluster, object) (meshkit_gateway_object_missing) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the {{ $labels.object }} is missing in {{ $labels.src_cluster }}"
          description: >-
            With Flux, first run `flux reconcile helmrelease consul --force` and
            `flux reconcile helmrelease mesh-probe --force` in that cluster. Re-create the object: meshkit federate
