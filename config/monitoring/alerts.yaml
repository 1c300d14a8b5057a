# Alert rules for Prometheus. `promtool check rules config/monitoring/alerts.yaml` checks them, and
# `promtool test rules config/monitoring/alerts.test.yaml` tests some.
groups:
  - name: raftdeck
    rules:
      # Clusters may share a job, so rules about a whole cluster also group by its namespace and its cluster_id. That id is the
      # label `cluster`, or `exported_cluster` if the target has a label of the same name. This series lends it to other metrics.
      - record: raftdeck:node
        expr: topk by (job, instance) (1, group by (instance, job, namespace, cluster, exported_cluster) (raftdeck_build_info))

      # All other rules need a metric of a node that runs. The first half knows each cluster for a day. The second lasts
      # longer, but only if no other cluster has nodes that answer. A cluster whose addresses now serve a restored one is not down.
      - alert: RaftdeckAllNodesAreDown
        expr: >-
          (
            group by (job, namespace, cluster, exported_cluster) (last_over_time(raftdeck_build_info[1d]) unless on (job, instance) raftdeck_build_info)
            unless group by (job, namespace, cluster, exported_cluster) (raftdeck_build_info)
          )
          or on () absent(raftdeck_server_has_leader)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node answers Prometheus
          description: All nodes are down, or their port for metrics cannot be reached. `raftdeck status` says which.

      - alert: RaftdeckHasNoLeader
        expr: >-
          max by (job, namespace, cluster, exported_cluster)
          (raftdeck_server_has_leader * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No node knows a leader
          description: Nothing is accepted until a majority of the nodes reach each other. `raftdeck status` shows which ones are missing.

      - alert: RaftdeckNodeIsCutOff
        expr: raftdeck_server_has_leader == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows no leader"

      - alert: RaftdeckQuorumAtRisk
        expr: raftdeck_server_voters_reached - floor(raftdeck_server_voters / 2) <= 1 and raftdeck_server_voters > 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: One more failure stops the cluster
          description: "The leader reaches {{ $value }} more nodes than half of them. Bring the others back, or replace them."

      - alert: RaftdeckGroupHasNoLeader
        expr: >-
          max by (job, namespace, cluster, exported_cluster, group)
          (raftdeck_group_has_leader * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} has no leader"
          description: Its queues accept nothing. `raftdeck groups` shows which replicas are missing.

      - alert: RaftdeckGroupLacksAReplica
        expr: raftdeck_group_replicas_reached < raftdeck_group_replicas and raftdeck_group_is_leader == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A lost replica of group {{ $labels.group }} was not replaced"
          description: The cluster may have no spare node. Add one.

      - alert: RaftdeckNodeIsDown
        expr: raftdeck_network_peer_up == 0 and on (job, instance) raftdeck_server_is_leader == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The leader does not reach {{ $labels.to }}"

      - alert: RaftdeckLeaderChangesOften
        expr: increase(raftdeck_server_leader_changes_seen_total[15m]) > 4
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} changes of the leader in 15 minutes"
          description: Look for slow disks, slow connections between the nodes, and too little CPU time.

      - alert: RaftdeckLosesOperations
        expr: rate(raftdeck_server_proposals_failed_total[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Clients often do not learn whether their requests were done

      - alert: RaftdeckDiskIsSlow
        expr: histogram_quantile(0.99, rate(raftdeck_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: one write of 100 takes {{ $value | humanizeDuration }}"
          description: Each request waits for the disks of a majority.

      # The nodes judge a round trip by the timing of their cluster.
      - alert: RaftdeckNetworkIsSlow
        expr: >-
          label_replace(raftdeck_problem_active{cause="slow_link"}, "to", "$1", "member", "(.*)")
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The link to {{ $labels.to }} is slow"

      # The wait is longer than the window, so that one large file is no trend.
      - alert: RaftdeckDiskWillFill
        expr: >-
          predict_linear(raftdeck_disk_free_bytes[15m], 4 * 3600) < raftdeck_disk_free_limit_bytes
          and raftdeck_disk_free_bytes >= raftdeck_disk_free_limit_bytes
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will be low on disk space within 4 hours"

      - alert: RaftdeckDiskIsFilling
        expr: raftdeck_disk_free_bytes < raftdeck_disk_free_limit_bytes
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is low on disk space"
          description: If a majority of the nodes is, submits are refused. `raftdeck purge --state completed` deletes completed jobs.

      - alert: RaftdeckMemoryIsFilling
        expr: raftdeck_memory_used_bytes > 0.8 * raftdeck_memory_limit_bytes
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Jobs and keys take most of their memory
          description: At the limit, new ones are refused. Run or cancel jobs, delete keys, or give the nodes more memory.

      - alert: RaftdeckDiskLostData
        expr: raftdeck_server_damaged == 1 or max without (group) (raftdeck_group_damaged) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost data, and has not been refilled for 10 minutes"

      - alert: RaftdeckClockIsWrong
        expr: abs(raftdeck_server_clock_ahead_seconds) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}; the node does not lead"

      - alert: RaftdeckCertificateExpires
        expr: raftdeck_certificate_expires_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "`raftdeck cert node` makes a new one. Nodes read it without a restart."

      # A cluster that was never backed up reports 0. The last line gives a new cluster time for its first backup.
      - alert: RaftdeckBackupIsOverdue
        expr: >-
          time() - max by (job, namespace, cluster, exported_cluster)
          (raftdeck_backup_last_complete_timestamp_seconds * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node) > 26 * 3600
          and group by (job, namespace, cluster, exported_cluster) (last_over_time(raftdeck_build_info[1d] offset 26h))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: No complete backup in the last 26 hours

      - alert: RaftdeckFaultInjected
        expr: raftdeck_faults_active > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} injected faults; `raftdeck heal` ends them"

      # The diagnosis of the nodes, with its severity. An alert goes on when another node takes over.
      - record: raftdeck:problem
        expr: >-
          group by (job, namespace, cluster, exported_cluster, cause, severity, member, queue, handler, schedule, worker, user)
          (raftdeck_problem_active * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node)

      - alert: RaftdeckJobsWait
        expr: raftdeck:problem{cause=~"no_worker|job_stuck|paused|throttled|held_by_keys|backlog|queue_full"}
        for: 1m
        annotations:
          summary: "Queue {{ $labels.queue }} does not keep up: {{ $labels.cause }}"
          description: "`raftdeck status` has the remedy."

      - alert: RaftdeckJobsFail
        expr: raftdeck:problem{cause=~"handler_failing|jobs_discarded|worker_failing|poison_job|schedule_failing"}
        for: 1m
        annotations:
          summary: "Jobs of {{ $labels.handler }} in queue {{ $labels.queue }} fail: {{ $labels.cause }}"
          description: "`raftdeck status` has the remedy."

      # All causes of nodes and users that no rule above covers.
      - alert: RaftdeckProblem
        expr: >-
          raftdeck:problem{queue="",
          cause!~"closed_port|no_answer|cut_off|frequent_elections|unknown_outcomes|slow_link|disk_filling|memory",
          cause!~"resyncing|clock_skew|certificate_expires|backup_overdue|fault_injected"}
        for: 1m
        annotations:
          summary: "{{ $labels.member }}{{ $labels.user }}: {{ $labels.cause }}"
          description: "`raftdeck status` has the remedy."
