rule_files: [alerts.yaml]
tests:
  - name: all nodes of one of two clusters go down
    interval: 1m
    input_series:
      - { series: 'raftdeck_server_has_leader{job="a",instance="n1"}', values: 1x5 stale }
      - { series: 'raftdeck_server_has_leader{job="a",instance="n2"}', values: 1x10 stale }
      - { series: 'raftdeck_server_has_leader{job="b",instance="n1"}', values: 1x60 }
    alert_rule_test:
      - { eval_time: 9m, alertname: RaftdeckAllNodesAreDown }
      - eval_time: 55m
        alertname: RaftdeckAllNodesAreDown
        exp_alerts:
          - exp_labels: { job: a, severity: critical }
            exp_annotations: &down
              summary: No node answers Prometheus
              description: All nodes are down, or their port for metrics cannot be reached. `raftdeck status` says which.

  - name: no node has ever answered
    interval: 1m
    alert_rule_test:
      - eval_time: 5m
        alertname: RaftdeckAllNodesAreDown
        exp_alerts: [{ exp_labels: { severity: critical }, exp_annotations: *down }]
