# Alerting rules for the agents' metrics. The chart replaces names between @ with values of monitoring.thresholds.
# meshkit_target_status includes the results of other agents. Alerts about pairs use the results of one agent.
# The loss excludes faults and limits of the prober (reasons.INCONCLUSIVE). It also ignores a single failed probe, which can
# exceed the limit if the window contains few probes.
# A burn rate must be high in a long and a short window, so that its alert ends soon after the failures. It also needs five
# failures, because the long window of a new schedule contains few probes.
# A page needs two failures.
# Consul renews its leaf certificates when 60% to 90% of their lifetime has passed (agent/leafcert/util.go).
# Aggregation drops the labels of the schedule's entries, so these rules get them back through meshkit_*_labels.
groups:
  - name: mesh-probe
    rules:
      - alert: MeshProbePathDown
        expr: meshkit_target_status{state="path down"} == 1
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.src_cluster }} can't reach {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}), but other clusters can"
          description: "The target is up, so check the network path from {{ $labels.src_cluster }}."
      - alert: MeshProbeTargetDown
        expr: >-
          (max by (dst_cluster, service, probe) (meshkit_target_status{state="target down"}) == 1)
          * on (dst_cluster, service, probe) group_right ()
          (group without (src_cluster, instance, pod) (meshkit_probe_labels) or on (dst_cluster, service, probe) group by (dst_cluster, service, probe) (meshkit_target_status))
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) is down"
          description: "No healthy mesh probe can reach the target."
      - alert: MeshProbePairDown
        expr: >-
          probe_success{src_cluster!="", dst_cluster!=""} == 0
          unless on (src_cluster, dst_cluster, service, probe) meshkit_probe_consecutive_failures < 2
          unless on (src_cluster, dst_cluster, service, probe) meshkit_probe_failures_tolerated
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "all probes from {{ $labels.src_cluster }} to {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) fail"
          description: "This has lasted for @down@. The label reason of meshkit_probes_total or meshkit probe results shows why. The reason 'ok' means that the target accepts probes that it should refuse."
      - alert: MeshProbeExpectationUnmet
        expr: meshkit_probe_expectation_met{expectation!="has results"} == 0
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.src_cluster }} to {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) doesn't meet the expectation {{ $labels.expectation }}"
          description: "At least two of the latest probes missed the expectation. To see the measured values, run: meshkit probe results"
      - alert: MeshProbeJobLate
        expr: meshkit_probe_expectation_met{expectation="has results"} == 0
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "the CronJob that probes {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) from {{ $labels.src_cluster }} has no current results"
          description: "Its last two jobs stored no usable results. Check the events and logs of the pods with the labels app=mesh-probe,component=job."
      - alert: MeshProbeUnchecked
        expr: sum without (result, reason) (increase(meshkit_probes_total{reason="unchecked"}[@window@])) > 1.5
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.src_cluster }} can't check the answers of {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }})"
          description: "The answers exceed a limit of meshkit, so the target's state is unknown. To see the limit, run: meshkit probe results"
      - alert: MeshProbeLoss
        expr: >-
          (sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[@window@]))
          / sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[@window@])) > @loss@
          and sum by (src_cluster, dst_cluster, service, probe) (increase(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[@window@])) > 1.5
          unless on (src_cluster, dst_cluster, service, probe) meshkit_probe_failures_tolerated)
          * on (src_cluster, dst_cluster, service, probe) group_right ()
          (group without (instance, pod) (meshkit_probe_labels) or on (src_cluster, dst_cluster, service, probe) group by (src_cluster, dst_cluster, service, probe) (meshkit_probes_total))
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of probes from {{ $labels.src_cluster }} to {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) fail"
          description: "The maximum is a share of @loss@ in @window@."
      - alert: MeshProbeBudgetFastBurn
        expr: >-
          (sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[1h]))
          / sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[1h])) / (1 - @slo@ / 100) > 14.4
          and sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[5m]))
          / sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[5m])) / (1 - @slo@ / 100) > 14.4
          and sum by (src_cluster, dst_cluster, service, probe) (increase(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[1h])) > 4.5
          unless on (src_cluster, dst_cluster, service, probe) meshkit_probe_failures_tolerated)
          * on (src_cluster, dst_cluster, service, probe) group_right ()
          (group without (instance, pod) (meshkit_probe_labels) or on (src_cluster, dst_cluster, service, probe) group by (src_cluster, dst_cluster, service, probe) (meshkit_probes_total))
        for: @down@
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.src_cluster }} to {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) uses its error budget over 14.4 times too fast"
          description: "At the rate of the last 1h, the budget for @slo@% in 30 days lasts less than 50 hours."
      - alert: MeshProbeBudgetSlowBurn
        expr: >-
          (sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[6h]))
          / sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[6h])) / (1 - @slo@ / 100) > 6
          and sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[30m]))
          / sum by (src_cluster, dst_cluster, service, probe) (rate(meshkit_probes_total{reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[30m])) / (1 - @slo@ / 100) > 6
          and sum by (src_cluster, dst_cluster, service, probe) (increase(meshkit_probes_total{result="failure",reason!~"no_identity|not_permitted|no_ports|no_files|no_memory|internal|unchecked"}[6h])) > 4.5
          unless on (src_cluster, dst_cluster, service, probe) meshkit_probe_failures_tolerated)
          * on (src_cluster, dst_cluster, service, probe) group_right ()
          (group without (instance, pod) (meshkit_probe_labels) or on (src_cluster, dst_cluster, service, probe) group by (src_cluster, dst_cluster, service, probe) (meshkit_probes_total))
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.src_cluster }} to {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) uses its error budget over 6 times too fast"
          description: "At the rate of the last 6h, the budget for @slo@% in 30 days lasts less than 5 days."
      - alert: MeshProbeSlow
        expr: >-
          (histogram_quantile(0.99, sum by (src_cluster, dst_cluster, service, probe, le) (rate(meshkit_probe_rtt_seconds_bucket[@window@]))) > @latencySeconds@)
          * on (src_cluster, dst_cluster, service, probe) group_right ()
          (group without (instance, pod) (meshkit_probe_labels) or on (src_cluster, dst_cluster, service, probe) group by (src_cluster, dst_cluster, service, probe) (meshkit_probe_rtt_seconds_bucket))
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.src_cluster }} to {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}): the 99th percentile of the round-trip time is {{ $value | humanizeDuration }}"
          description: "The maximum is @latencySeconds@ s."
      - alert: MeshProbeCertificateOld
        expr: >-
          (time() - meshkit_tls_cert_not_before_timestamp_seconds)
          / (meshkit_tls_cert_not_after_timestamp_seconds - meshkit_tls_cert_not_before_timestamp_seconds) > 2 / 3
          unless on (src_cluster, dst_cluster, service, probe) meshkit_tls_cert_from_mesh
          or (time() - meshkit_tls_cert_not_before_timestamp_seconds)
          / (meshkit_tls_cert_not_after_timestamp_seconds - meshkit_tls_cert_not_before_timestamp_seconds) > 0.9
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.dst_cluster }}/{{ $labels.service }} ({{ $labels.probe }}) was not renewed"
          description: "Two thirds of its lifetime have passed, or 90% if Consul renews the certificate."
      - alert: MeshProbeUnhealthy
        expr: >-
          meshkit_agent_unhealthy == 1 or meshkit_prober_up == 0 or increase(meshkit_prober_restarts_total[@window@]) > 2
          or sum by (src_cluster) (rate(meshkit_probes_total{reason=~"no_identity|not_permitted|no_ports|no_files|no_memory|internal"}[90s])) > 0
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "the mesh probe in {{ $labels.src_cluster }} is unhealthy"
          description: "Its results are unreliable, because it is overloaded, not running or failing. Check its log and the label reason of meshkit_probes_total."
      - alert: MeshProbeAbsent
        expr: absent(meshkit_build_info{src_cluster="@source@"})
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "Prometheus gets no metrics from the mesh probe in {{ $labels.src_cluster }}"
          description: "Check that the agent is running, and that monitoring.namespaces contains the namespace of Prometheus."
      - alert: MeshProbeNodeFault
        expr: >-
          max without (instance, pod) (meshkit_node_fault_loss_ratio and on (src_cluster, target) meshkit_node_labels) > @loss@
          or on (src_cluster, target) max by (src_cluster, scope, culprit, target) (meshkit_node_fault_loss_ratio) > @loss@
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} {{ $labels.culprit }} of {{ $labels.src_cluster }} loses {{ $value | humanizePercentage }} of the probes to {{ $labels.target }}"
          description: "To see the nodes and other possible explanations, run: meshkit probe results --by node"
      - alert: MeshProbeNodeExpectationUnmet
        expr: >-
          count without (instance, pod, src_zone, src_node) (meshkit_node_expectation_met == 0 and on (src_cluster, target) meshkit_node_labels)
          or on (src_cluster, target) count by (src_cluster, target, expectation) (meshkit_node_expectation_met == 0)
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the nodes or zones of {{ $labels.src_cluster }} can't meet the expectation {{ $labels.expectation }} for {{ $labels.target }}"
          description: "To see the nodes and the measured values, run: meshkit probe results --by node"
      - alert: MeshProbeNodeLost
        expr: max by (src_cluster, src_zone, src_node) (meshkit_node_untested{reason=~"not_ready|refused|silent|starting"})
        for: @down@
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.src_node }} of {{ $labels.src_cluster }} has no probe results"
          description: "The node is not ready, or its agent doesn't start or can't report. The label reason of meshkit_node_untested shows why."
