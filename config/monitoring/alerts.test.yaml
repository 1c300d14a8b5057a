rule_files: [alerts.yaml]
tests:
  - name: all nodes of one of two clusters of a job go down
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x5 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="n2",cluster="shop"}', values: 1x10 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="s1",cluster="staging"}', values: 1x60 }
      - { series: 'raftdeck_server_has_leader{job="pods",instance="s1"}', values: 1x60 }
    alert_rule_test:
      - { eval_time: 9m, alertname: RaftdeckAllNodesAreDown }
      - eval_time: 55m
        alertname: RaftdeckAllNodesAreDown
        exp_alerts:
          - exp_labels: { job: pods, cluster: shop, severity: critical }
            exp_annotations: &down
              summary: No node answers Prometheus
              description: All nodes are down, or their port for metrics cannot be reached. `raftdeck status` says which.

  - name: no node has ever answered
    interval: 1m
    alert_rule_test:
      - eval_time: 5m
        alertname: RaftdeckAllNodesAreDown
        exp_alerts: [{ exp_labels: { severity: critical }, exp_annotations: *down }]

  - name: two namespaces have the same cluster_id, and a third cluster is restored in place
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="kubernetes",namespace="shop"}', values: 1x5 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="s1",cluster="kubernetes",namespace="staging"}', values: 1x20 }
      - { series: 'raftdeck_build_info{job="pods",instance="r1",cluster="old"}', values: 1x5 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="r1",cluster="new"}', values: _x6 1x14 }
      - { series: 'raftdeck_server_has_leader{job="pods",instance="r1"}', values: 1x20 }
    alert_rule_test:
      - { eval_time: 4m, alertname: RaftdeckAllNodesAreDown }
      - eval_time: 15m
        alertname: RaftdeckAllNodesAreDown
        exp_alerts:
          - exp_labels: { job: pods, namespace: shop, cluster: kubernetes, severity: critical }
            exp_annotations: *down

  - name: the leader of another cluster hides nothing
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_build_info{job="pods",instance="s1",cluster="staging"}', values: 1x20 }
      - { series: 'raftdeck_server_has_leader{job="pods",instance="n1"}', values: 1x5 0x15 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="cut_off"}', values: _x6 1x14 }
      - { series: 'raftdeck_server_has_leader{job="pods",instance="s1"}', values: 1x20 }
    alert_rule_test:
      - { eval_time: 4m, alertname: RaftdeckHasNoLeader }
      - eval_time: 10m
        alertname: RaftdeckHasNoLeader
        exp_alerts:
          - exp_labels: { job: pods, cluster: shop, severity: critical }
            exp_annotations:
              summary: No node knows a leader
              description: Nothing is accepted until a majority of the nodes reach each other. `raftdeck status` shows which ones are missing.

  - name: a new cluster has the hosts of an earlier one, and one node stops
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="old"}', values: 1x5 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="n2",cluster="old"}', values: 1x5 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="new"}', values: _x6 1x5 stale }
      - { series: 'raftdeck_build_info{job="pods",instance="n2",cluster="new"}', values: _x6 1x20 }
      - { series: 'raftdeck_server_has_leader{job="pods",instance="n2"}', values: 1x30 }
    alert_rule_test:
      - { eval_time: 20m, alertname: RaftdeckAllNodesAreDown }

  - name: a rolling restart raises nothing
    interval: 1m
    input_series:
      - { series: 'raftdeck_server_leader_changes_seen_total{job="pods",instance="n1"}', values: 0+1x20 }
    alert_rule_test:
      - { eval_time: 15m, alertname: RaftdeckLeaderChangesOften }

  - name: one group has no leader, and another has no vote to spare
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_build_info{job="pods",instance="n2",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="cut_off",group="2"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="cut_off",group="3"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n2",cause="quorum_at_risk",member="n1"}', values: 1x20 }
      - { series: 'raftdeck_group_has_leader{job="pods",instance="n2",group="3"}', values: 1x20 }
    alert_rule_test:
      - { eval_time: 5m, alertname: RaftdeckHasNoLeader }
      - { eval_time: 5m, alertname: RaftdeckProblem }
      - eval_time: 5m
        alertname: RaftdeckGroupHasNoLeader
        exp_alerts:
          - exp_labels: { job: pods, cluster: shop, group: "2", severity: critical }
            exp_annotations:
              summary: Group 2 has no leader
              description: Its queues accept nothing. `raftdeck groups` shows which replicas are missing.
      - eval_time: 5m
        alertname: RaftdeckQuorumAtRisk
        exp_alerts:
          - exp_labels: { job: pods, instance: n2, cause: quorum_at_risk, member: n1, severity: critical }
            exp_annotations:
              summary: One more failure stops the cluster, or one of its groups
              description: n1 does not count toward the quorum. `raftdeck status` says why.

  - name: an overdue backup is one alert for its cluster
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_build_info{job="pods",instance="n2",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="backup_overdue",member="n1"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n2",cause="backup_overdue",member="n2"}', values: 1x20 }
    alert_rule_test:
      - eval_time: 10m
        alertname: RaftdeckBackupIsOverdue
        exp_alerts:
          - exp_labels: { job: pods, cluster: shop, severity: warning }
            exp_annotations: { summary: No complete backup in the last 26 hours }

  - name: the problem of a queue is one alert across a failover, and other causes have theirs
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_build_info{job="pods",instance="n2",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="backlog",severity="warning",queue="mail"}', values: 1x5 stale }
      - { series: 'raftdeck_problem_active{job="pods",instance="n2",cause="backlog",severity="warning",queue="mail"}', values: _x6 1x10 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n2",cause="corrupt",severity="critical",member="n2"}', values: 1x10 }
    alert_rule_test:
      - eval_time: 6m
        alertname: RaftdeckJobsWait
        exp_alerts:
          - exp_labels: { job: pods, cluster: shop, cause: backlog, severity: warning, queue: mail }
            exp_annotations: { summary: "Queue mail does not keep up: backlog", description: "`raftdeck status` has the remedy." }
      - eval_time: 6m
        alertname: RaftdeckProblem
        exp_alerts:
          - exp_labels: { job: pods, cluster: shop, cause: corrupt, severity: critical, member: n2 }
            exp_annotations: { summary: "n2: corrupt", description: "`raftdeck status` has the remedy." }

  - name: a link is slow only if its node says so
    interval: 1m
    input_series:
      - { series: 'raftdeck_network_peer_round_trip_time_seconds_bucket{job="far",instance="n1",to="n2",le="0.4"}', values: 0+60x20 }
      - { series: 'raftdeck_network_peer_round_trip_time_seconds_bucket{job="far",instance="n1",to="n2",le="+Inf"}', values: 0+60x20 }
      - { series: 'raftdeck_problem_active{job="far",instance="n1",cause="slow_link",severity="warning",member="n3"}', values: 1x20 }
    alert_rule_test:
      - eval_time: 15m
        alertname: RaftdeckNetworkIsSlow
        exp_alerts:
          - exp_labels: { job: far, instance: n1, cause: slow_link, severity: warning, member: n3, to: n3 }
            exp_annotations: { summary: The link to n3 is slow }

  - name: the warning still fires while the critical alert of the same outage is pending
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="backlog",severity="warning",queue="mail"}', values: 1x5 stale }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="backlog",severity="critical",queue="mail"}', values: _x6 1x5 stale }
    alert_rule_test:
      - eval_time: 6m
        alertname: RaftdeckJobsWait
        exp_alerts:
          - &backlog_warning
            exp_labels: { job: pods, cluster: shop, cause: backlog, severity: warning, queue: mail }
            exp_annotations: &backlog { summary: "Queue mail does not keep up: backlog", description: "`raftdeck status` has the remedy." }
      - eval_time: 7m
        alertname: RaftdeckJobsWait
        exp_alerts:
          - *backlog_warning
          - &backlog_critical
            exp_labels: { job: pods, cluster: shop, cause: backlog, severity: critical, queue: mail }
            exp_annotations: *backlog
      - { eval_time: 9m, alertname: RaftdeckJobsWait, exp_alerts: [*backlog_critical] }
      - { eval_time: 15m, alertname: RaftdeckJobsWait }

  - name: a missed scrape resolves no alert
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="pods",instance="n1",cluster="shop"}', values: 1x5 stale 1x10 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="backlog",severity="critical",queue="mail"}', values: 1x5 stale 1x10 }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="slow_disk",severity="warning",member="n1"}', values: 1x5 stale 1x10 }
    alert_rule_test:
      - { eval_time: 6m, alertname: RaftdeckJobsWait, exp_alerts: [*backlog_critical] }
      - { eval_time: 7m, alertname: RaftdeckJobsWait, exp_alerts: [*backlog_critical] }
      - eval_time: 6m
        alertname: RaftdeckDiskIsSlow
        exp_alerts:
          - exp_labels: { job: pods, instance: n1, cause: slow_disk, severity: warning, member: n1 }
            exp_annotations: { summary: The disk of n1 is slow, description: Each request waits for the disks of a majority. }

  - name: the alert of the old leader fires until that of the new leader does
    interval: 1m
    input_series:
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="silent",member="n3",group="2"}', values: 1x14 stale }
      - { series: 'raftdeck_problem_active{job="pods",instance="n2",cause="silent",member="n3",group="2"}', values: _x16 1x20 }
    promql_expr_test:
      - expr: min_over_time((count(ALERTS{alertname="RaftdeckGroupLacksAReplica",alertstate="firing"}) or vector(0))[20m:1m])
        eval_time: 32m
        exp_samples: [{ labels: "{}", value: 1 }]
      - expr: min_over_time((count(ALERTS{alertname="RaftdeckNodeIsDown",alertstate="firing"}) or vector(0))[20m:1m])
        eval_time: 32m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: an expired certificate is critical
    interval: 1m
    input_series:
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="certificate_expires",severity="warning",member="n1"}', values: 1x5 stale }
      - { series: 'raftdeck_problem_active{job="pods",instance="n1",cause="certificate_expires",severity="critical",member="n1"}', values: _x6 1x10 }
    alert_rule_test:
      - eval_time: 3m
        alertname: RaftdeckCertificateExpires
        exp_alerts:
          - exp_labels: { job: pods, instance: n1, cause: certificate_expires, severity: warning, member: n1 }
            exp_annotations:
              summary: The certificate of n1 expires soon
              description: &renew "`raftdeck cert renew` makes a new one. Nodes read it without a restart."
      - eval_time: 10m
        alertname: RaftdeckCertificateExpires
        exp_alerts:
          - exp_labels: { job: pods, instance: n1, cause: certificate_expires, severity: critical, member: n1 }
            exp_annotations: { summary: "The certificate of n1 has expired, and no client can connect", description: *renew }

  - name: the targets of a cluster with one group have a label `group`
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="j",instance="n1",cluster="shop",group="production"}', values: 1x20 }
      - { series: 'raftdeck_server_has_leader{job="j",instance="n1",group="production"}', values: 0x20 }
      - { series: 'raftdeck_problem_active{job="j",instance="n1",cause="cut_off",group="production"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="j",instance="n1",cause="silent",group="production"}', values: 1x20 }
    alert_rule_test:
      - { eval_time: 15m, alertname: RaftdeckGroupHasNoLeader }
      - { eval_time: 15m, alertname: RaftdeckGroupLacksAReplica }
      - eval_time: 15m
        alertname: RaftdeckHasNoLeader
        exp_alerts:
          - exp_labels: { job: j, cluster: shop, severity: critical }
            exp_annotations:
              summary: No node knows a leader
              description: Nothing is accepted until a majority of the nodes reach each other. `raftdeck status` shows which ones are missing.

  - name: the targets of a cluster with several groups have different labels `group`
    interval: 1m
    input_series:
      - { series: 'raftdeck_build_info{job="j",instance="n1",cluster="shop",group="canary"}', values: 1x20 }
      - { series: 'raftdeck_build_info{job="j",instance="n2",cluster="shop",group="stable"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="j",instance="n1",cause="cut_off",group="canary",exported_group="2"}', values: 1x20 }
      - { series: 'raftdeck_problem_active{job="j",instance="n1",cause="cut_off",group="canary",exported_group="3"}', values: 1x20 }
      - { series: 'raftdeck_group_has_leader{job="j",instance="n2",group="stable",exported_group="2"}', values: 1x20 }
      - { series: 'raftdeck_group_has_leader{job="j",instance="n2",group="stable",exported_group="3"}', values: 0x20 }
    alert_rule_test:
      - { eval_time: 5m, alertname: RaftdeckHasNoLeader }
      - eval_time: 5m
        alertname: RaftdeckGroupHasNoLeader
        exp_alerts:
          - exp_labels: { job: j, cluster: shop, group: "3", severity: critical }
            exp_annotations:
              summary: Group 3 has no leader
              description: Its queues accept nothing. `raftdeck groups` shows which replicas are missing.
