# promtool's unit tests of charts/mesh-probe/files/rules.yaml, with the chart's default thresholds, in the cluster aks.
rule_files: [rules.yaml]
evaluation_interval: 30s
tests:
  - name: failing pair has an alert after two minutes, until its probes succeed
    interval: 30s
    input_series:
      - series: probe_success{src_cluster="aks", dst_cluster="eks", service="mesh-probe-eks", probe="network"}
        values: "1x4 0x8 1x10"
      - series: meshkit_build_info{src_cluster="aks"}
        values: "1x30"
    alert_rule_test:
      - {eval_time: 3m, alertname: MeshProbePairDown}
      - eval_time: 5m
        alertname: MeshProbePairDown
        exp_alerts:
          - exp_labels: {severity: critical, src_cluster: aks, dst_cluster: eks, service: mesh-probe-eks, probe: network}
            exp_annotations:
              summary: "all probes from aks to eks/mesh-probe-eks (network) fail"
              description: "This has lasted for 2m. The label reason of meshkit_probes_total or meshkit probe results shows why. The reason 'ok' means that the target accepts probes that it should refuse."
      - {eval_time: 8m, alertname: MeshProbePairDown}
      - {eval_time: 8m, alertname: MeshProbeAbsent}
  - name: alerts distinguish a broken path from a target that no cluster can reach
    interval: 30s
    input_series:
      - series: meshkit_target_status{src_cluster="aks", dst_cluster="eks", service="web", probe="mesh", state="path down"}
        values: "1x20"
      - series: meshkit_target_status{src_cluster="aks", dst_cluster="gke", service="web", probe="mesh", state="target down"}
        values: "1x20"
      - series: meshkit_target_status{src_cluster="eks", dst_cluster="gke", service="web", probe="mesh", state="target down"}
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshProbePathDown
        exp_alerts:
          - exp_labels: {severity: critical, src_cluster: aks, dst_cluster: eks, service: web, probe: mesh, state: path down}
            exp_annotations:
              summary: "aks can't reach eks/web (mesh), but other clusters can"
              description: "The target is up, so check the network path from aks."
      - eval_time: 5m
        alertname: MeshProbeTargetDown
        exp_alerts:
          - exp_labels: {severity: critical, dst_cluster: gke, service: web, probe: mesh}
            exp_annotations:
              summary: "gke/web (mesh) is down"
              description: "No healthy mesh probe can reach the target."
  - name: one failed probe of fifty exceeds the loss limit, one of two hundred does not
    interval: 30s
    input_series:
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", result="success", reason="ok"}
        values: "0+49x40"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", result="failure", reason="timeout_connect"}
        values: "0+1x40"
      - series: meshkit_probes_total{src_cluster="eks", dst_cluster="aks", service="w", probe="mesh", result="success", reason="ok"}
        values: "0+199x40"
      - series: meshkit_probes_total{src_cluster="eks", dst_cluster="aks", service="w", probe="mesh", result="failure", reason="reset"}
        values: "0+1x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshProbeLoss
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: mesh}
            exp_annotations:
              summary: "2% of probes from aks to eks/w (mesh) fail"
              description: "The maximum is a share of 0.01 in 5m."
  - name: high 99th percentile has an alert for any clock
    interval: 30s
    input_series:
      - series: meshkit_probe_rtt_seconds_bucket{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", source="kernel", le="0.5"}
        values: "0+10x40"
      - series: meshkit_probe_rtt_seconds_bucket{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", source="kernel", le="1"}
        values: "0+100x40"
      - series: meshkit_probe_rtt_seconds_bucket{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", source="kernel", le="+Inf"}
        values: "0+100x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshProbeSlow
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: mesh}
            exp_annotations:
              summary: "aks to eks/w (mesh): the 99th percentile of the round-trip time is 994.4ms"
              description: "The maximum is 0.5 s."
  - name: certificate that was not renewed has an alert for any lifetime
    interval: 1m
    input_series:
      - series: meshkit_tls_cert_not_before_timestamp_seconds{src_cluster="aks", dst_cluster="eks", service="w", probe="gateway"}
        values: "0x240"
      - series: meshkit_tls_cert_not_after_timestamp_seconds{src_cluster="aks", dst_cluster="eks", service="w", probe="gateway"}
        values: "10800x240"
    alert_rule_test:
      - {eval_time: 119m, alertname: MeshProbeCertificateOld}
      - eval_time: 125m
        alertname: MeshProbeCertificateOld
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: gateway}
            exp_annotations:
              summary: "the certificate of eks/w (gateway) was not renewed"
              description: "Two thirds of its lifetime have passed, or 90% if Consul renews the certificate."
  - name: overloaded and stopped agents are unhealthy
    interval: 30s
    input_series:
      - {series: 'meshkit_agent_unhealthy{src_cluster="aks"}', values: "1x20"}
      - {series: 'meshkit_prober_up{src_cluster="eks"}', values: "0x20"}
      - {series: 'meshkit_prober_up{src_cluster="aks"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshProbeUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks}
            exp_annotations:
              summary: "the mesh probe in aks is unhealthy"
              description: "Its results are unreliable, because it is overloaded, not running or failing. Check its log and the label reason of meshkit_probes_total."
          - exp_labels: {severity: warning, src_cluster: eks}
            exp_annotations:
              summary: "the mesh probe in eks is unhealthy"
              description: "Its results are unreliable, because it is overloaded, not running or failing. Check its log and the label reason of meshkit_probes_total."
  - name: a single failed probe and failures before the first certificate cause no alert
    interval: 30s
    input_series:
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", result="success", reason="ok"}
        values: "0+3x40"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", result="failure", reason="timeout_connect"}
        values: "0x10 1x30"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="mesh", result="failure", reason="no_identity"}
        values: "0 2x39"
    alert_rule_test:
      - {eval_time: 2m30s, alertname: MeshProbeUnhealthy}
      - {eval_time: 3m, alertname: MeshProbeLoss}
      - {eval_time: 4m, alertname: MeshProbeUnhealthy}
      - {eval_time: 8m, alertname: MeshProbeLoss}
  - name: failing and repeatedly restarting agents are unhealthy
    interval: 30s
    input_series:
      - {series: 'meshkit_probes_total{src_cluster="aks", reason="no_files", result="failure"}', values: "0+1x20"}
      - {series: 'meshkit_prober_restarts_total{src_cluster="eks"}', values: "0+1x20"}
    alert_rule_test:
      - eval_time: 8m
        alertname: MeshProbeUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks}
            exp_annotations:
              summary: "the mesh probe in aks is unhealthy"
              description: "Its results are unreliable, because it is overloaded, not running or failing. Check its log and the label reason of meshkit_probes_total."
          - exp_labels: {severity: warning, src_cluster: eks}
            exp_annotations:
              summary: "the mesh probe in eks is unhealthy"
              description: "Its results are unreliable, because it is overloaded, not running or failing. Check its log and the label reason of meshkit_probes_total."
  - name: missing agent has an alert although Prometheus scrapes another one
    interval: 30s
    input_series:
      - {series: 'meshkit_build_info{src_cluster="eks"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshProbeAbsent
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks}
            exp_annotations:
              summary: "Prometheus gets no metrics from the mesh probe in aks"
              description: "Check that the agent is running, and that monitoring.namespaces contains the namespace of Prometheus."
  - name: six failures in an hour burn the budget fast until they end, four or faults of the agent do not
    interval: 1m
    input_series:
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="network", result="success", reason="ok"}
        values: "0+6x60 360+6x20"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="network", result="failure", reason="refused"}
        values: "0x60 6x20"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="gke", service="w", probe="network", result="success", reason="ok"}
        values: "0+6x60 362+6x20"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="gke", service="w", probe="network", result="failure", reason="refused"}
        values: "0x60 4x20"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="oke", service="w", probe="network", result="success", reason="ok"}
        values: "0+6x80"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="oke", service="w", probe="network", result="failure", reason="no_ports"}
        values: "0+6x80"
    alert_rule_test:
      - {eval_time: 59m, alertname: MeshProbeBudgetFastBurn}
      - eval_time: 64m
        alertname: MeshProbeBudgetFastBurn
        exp_alerts:
          - exp_labels: {severity: critical, src_cluster: aks, dst_cluster: eks, service: w, probe: network}
            exp_annotations:
              summary: "aks to eks/w (network) uses its error budget over 14.4 times too fast"
              description: "At the rate of the last 1h, the budget for 99.9% in 30 days lasts less than 50 hours."
      - {eval_time: 68m, alertname: MeshProbeBudgetFastBurn}
  - name: one failure of a hundred burns the budget slowly
    interval: 1m
    input_series:
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="network", result="success", reason="ok"}
        values: "0+99x90"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="network", result="failure", reason="refused"}
        values: "0+1x90"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="gke", service="w", probe="network", result="success", reason="ok"}
        values: "0+199x90"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="gke", service="w", probe="network", result="failure", reason="refused"}
        values: "0+1x90"
    alert_rule_test:
      - eval_time: 80m
        alertname: MeshProbeBudgetSlowBurn
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: network}
            exp_annotations:
              summary: "aks to eks/w (network) uses its error budget over 6 times too fast"
              description: "At the rate of the last 6h, the budget for 99.9% in 30 days lasts less than 5 days."
      - {eval_time: 80m, alertname: MeshProbeBudgetFastBurn}
  - name: two failures in the first minutes of a schedule have no alert
    interval: 1m
    input_series:
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="network", result="success", reason="ok"}
        values: "0+6x10"
      - series: meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="network", result="failure", reason="refused"}
        values: "0 0 2x8"
    alert_rule_test:
      - {eval_time: 5m, alertname: MeshProbeBudgetFastBurn}
      - {eval_time: 5m, alertname: MeshProbeBudgetSlowBurn}
  - name: alerts name a node that loses probes, and one that is lost, but not one that can't run an agent
    interval: 30s
    input_series:
      - series: meshkit_node_fault_loss_ratio{src_cluster="aks", scope="node", culprit="aks-2", target="eks", pod="collector"}
        values: "0.05x10 stale"
      - series: meshkit_node_untested{src_cluster="aks", src_zone="c", src_node="aks-3", reason="not_ready"}
        values: "1x20"
      - series: meshkit_node_untested{src_cluster="aks", src_zone="c", src_node="aks-4", reason="not_linux"}
        values: "1x20"
    alert_rule_test:
      - {eval_time: 1m, alertname: MeshProbeNodeFault}
      - eval_time: 3m
        alertname: MeshProbeNodeFault
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, scope: node, culprit: aks-2, target: eks}
            exp_annotations:
              summary: "node aks-2 of aks loses 5% of the probes to eks"
              description: "To see the nodes and other possible explanations, run: meshkit probe results --by node"
      - {eval_time: 6m, alertname: MeshProbeNodeFault}
      - eval_time: 3m
        alertname: MeshProbeNodeLost
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, src_zone: c, src_node: aks-3}
            exp_annotations:
              summary: "node aks-3 of aks has no probe results"
              description: "The node is not ready, or its agent doesn't start or can't report. The label reason of meshkit_node_untested shows why."
  - name: one failed probe in three minutes doesn't page, but the second one does
    interval: 1m
    input_series:
      - {series: 'probe_success{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "1 0x2 1x2 0x8"}
      - {series: 'meshkit_probe_consecutive_failures{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "0 1x2 0x2 1x2 2x2 3x2"}
    alert_rule_test:
      - {eval_time: 3m30s, alertname: MeshProbePairDown}
      - {eval_time: 11m, alertname: MeshProbePairDown}
      - eval_time: 12m
        alertname: MeshProbePairDown
        exp_alerts:
          - exp_labels: {severity: critical, src_cluster: aks, dst_cluster: eks, service: w, probe: http}
            exp_annotations:
              summary: "all probes from aks to eks/w (http) fail"
              description: "This has lasted for 2m. The label reason of meshkit_probes_total or meshkit probe results shows why. The reason 'ok' means that the target accepts probes that it should refuse."
  - name: failures that an expectation allows have no alert
    interval: 1m
    input_series:
      - {series: 'probe_success{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "0x20"}
      - {series: 'meshkit_probe_consecutive_failures{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "2x20"}
      - {series: 'meshkit_probe_failures_tolerated{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "1x20"}
      - {series: 'meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="http", result="success", reason="ok"}', values: "0+4x20"}
      - {series: 'meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="http", result="failure", reason="reset"}', values: "0+2x20"}
    alert_rule_test:
      - {eval_time: 15m, alertname: MeshProbePairDown}
      - {eval_time: 15m, alertname: MeshProbeLoss}
      - {eval_time: 15m, alertname: MeshProbeBudgetFastBurn}
      - {eval_time: 15m, alertname: MeshProbeBudgetSlowBurn}
  - name: unmet expectation pages until it is met, and a CronJob without results has a warning
    interval: 1m
    input_series:
      - {series: 'meshkit_probe_expectation_met{src_cluster="aks", dst_cluster="eks", service="w", probe="http", expectation="certificate > 50%"}', values: "1 0x5 1x5"}
      - {series: 'meshkit_probe_expectation_met{src_cluster="aks", dst_cluster="eks", service="w", probe="http", expectation="reachable"}', values: "1x12"}
      - {series: 'meshkit_probe_expectation_met{src_cluster="aks", dst_cluster="eks", service="w", probe="http", expectation="has results"}', values: "0x12"}
    alert_rule_test:
      - {eval_time: 2m, alertname: MeshProbeExpectationUnmet}
      - eval_time: 4m
        alertname: MeshProbeExpectationUnmet
        exp_alerts:
          - exp_labels: {severity: critical, src_cluster: aks, dst_cluster: eks, service: w, probe: http, expectation: certificate > 50%}
            exp_annotations:
              summary: "aks to eks/w (http) doesn't meet the expectation certificate > 50%"
              description: "At least two of the latest probes missed the expectation. To see the measured values, run: meshkit probe results"
      - {eval_time: 8m, alertname: MeshProbeExpectationUnmet}
      - eval_time: 4m
        alertname: MeshProbeJobLate
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: http, expectation: has results}
            exp_annotations:
              summary: "the CronJob that probes eks/w (http) from aks has no current results"
              description: "Its last two jobs stored no usable results. Check the events and logs of the pods with the labels app=mesh-probe,component=job."
  - name: unchecked answers are a warning, but no loss
    interval: 1m
    input_series:
      - {series: 'meshkit_probes_total{src_cluster="aks", dst_cluster="eks", service="w", probe="http", team="shop", result="failure", reason="unchecked"}', values: "0+6x20"}
    alert_rule_test:
      - {eval_time: 15m, alertname: MeshProbeLoss}
      - {eval_time: 15m, alertname: MeshProbeUnhealthy}
      - eval_time: 15m
        alertname: MeshProbeUnchecked
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: http, team: shop}
            exp_annotations:
              summary: "aks can't check the answers of eks/w (http)"
              description: "The answers exceed a limit of meshkit, so the target's state is unknown. To see the limit, run: meshkit probe results"
  - name: certificate that Consul renews has an alert only after 90% of its lifetime
    interval: 1m
    input_series:
      - {series: 'meshkit_tls_cert_not_before_timestamp_seconds{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "0x100"}
      - {series: 'meshkit_tls_cert_not_after_timestamp_seconds{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "6000x100"}
      - {series: 'meshkit_tls_cert_from_mesh{src_cluster="aks", dst_cluster="eks", service="w", probe="http"}', values: "1x100"}
    alert_rule_test:
      - {eval_time: 90m, alertname: MeshProbeCertificateOld}
      - eval_time: 94m
        alertname: MeshProbeCertificateOld
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, dst_cluster: eks, service: w, probe: http}
            exp_annotations:
              summary: "the certificate of eks/w (http) was not renewed"
              description: "Two thirds of its lifetime have passed, or 90% if Consul renews the certificate."
  - name: nodes that miss an expectation have one alert
    interval: 1m
    input_series:
      - {series: 'meshkit_node_expectation_met{src_cluster="aks", src_node="aks-1", target="eks", expectation="p99<5ms"}', values: "1x5"}
      - {series: 'meshkit_node_expectation_met{src_cluster="aks", src_node="aks-2", target="eks", expectation="p99<5ms"}', values: "0x5"}
      - {series: 'meshkit_node_expectation_met{src_cluster="aks", src_node="aks-3", target="eks", expectation="p99<5ms"}', values: "0x5"}
    alert_rule_test:
      - eval_time: 3m
        alertname: MeshProbeNodeExpectationUnmet
        exp_alerts:
          - exp_labels: {severity: warning, src_cluster: aks, target: eks, expectation: p99<5ms}
            exp_annotations:
              summary: "2 of the nodes or zones of aks can't meet the expectation p99<5ms for eks"
              description: "To see the nodes and the measured values, run: meshkit probe results --by node"
