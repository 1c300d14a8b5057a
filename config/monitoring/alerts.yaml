# Alert rules for Prometheus. `promtool check rules config/monitoring/alerts.yaml` checks them, and
# `promtool test rules config/monitoring/alerts.test.yaml` tests some.
#
# The nodes find the problems, see docs/reference/problems.md. These rules only report them, except for the first alert.
#
# `keep_firing_for` needs Prometheus 2.42. Without it, a missed scrape would resolve an alert. So would a new severity, cause or
# leader, because new labels start a new alert. Where that can happen, it is longer than `for`, so that the two alerts overlap.
groups:
  - name: raftdeck
    rules:
      # Clusters may share a job, so rules about a whole cluster also group by its namespace and its cluster_id. That id is the
      # label `cluster`, or `exported_cluster` if the target has a label of the same name. This series lends it to other metrics.
      - record: raftdeck:node
        expr: topk by (job, instance) (1, group by (instance, job, namespace, cluster, exported_cluster) (raftdeck_build_info))

      # All other rules need a metric of a node that runs. The first half knows each cluster for a day. The second lasts
      # longer, but only if no other cluster has nodes that answer. An address counts only for the cluster that it has served last.
      - alert: RaftdeckAllNodesAreDown
        expr: >-
          (
            group by (job, namespace, cluster, exported_cluster)
            (topk by (job, instance) (1, max_over_time(timestamp(raftdeck_build_info)[1d:1m])))
            unless group by (job, namespace, cluster, exported_cluster) (raftdeck_build_info)
          )
          or on () absent(raftdeck_server_has_leader)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node answers Prometheus
          description: All nodes are down, or their port for metrics cannot be reached. `raftdeck status` says which.

      # The diagnosis of the nodes, with its severity. An alert goes on when another node takes over.
      - record: raftdeck:problem
        expr: >-
          group by (job, namespace, cluster, exported_cluster, cause, severity, member, queue, handler, schedule, worker, user, resource)
          (raftdeck_problem_active * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node)

      # If a target has a label `group`, Prometheus renames ours to `exported_group`. In these series, `group` is the Raft group.
      - record: raftdeck:replica_problem
        expr: >-
          label_replace(
            label_replace(raftdeck_problem_active{cause=~"cut_off|silent"}, "group", "", "group", ".*[^0-9].*"),
            "group", "$1", "exported_group", "(.+)")
      - record: raftdeck:group_has_leader
        expr: label_replace(raftdeck_group_has_leader, "group", "$1", "exported_group", "(.+)")

      # A replica without a leader reports cut_off. Its whole group has none if no other replica has one.
      - alert: RaftdeckHasNoLeader
        expr: >-
          group by (job, namespace, cluster, exported_cluster)
          (raftdeck:replica_problem{cause="cut_off", group=~"|1"} * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node)
          unless on (job, namespace, cluster, exported_cluster)
          (raftdeck_server_has_leader * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node == 1)
        for: 30s
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: No node knows a leader
          description: Nothing is accepted until a majority of the nodes reach each other. `raftdeck status` shows which ones are missing.

      - alert: RaftdeckGroupHasNoLeader
        expr: >-
          group by (job, namespace, cluster, exported_cluster, group)
          (raftdeck:replica_problem{cause="cut_off", group!=""} * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node)
          unless on (job, namespace, cluster, exported_cluster, group)
          (raftdeck:group_has_leader * on (job, instance) group_left (cluster, exported_cluster) raftdeck:node == 1)
        for: 30s
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} has no leader"
          description: Its queues accept nothing. `raftdeck groups` shows which replicas are missing.

      - alert: RaftdeckNodeIsCutOff
        expr: group without (group, exported_group) (raftdeck_problem_active{cause="cut_off"})
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows no leader"

      - alert: RaftdeckQuorumAtRisk
        expr: raftdeck_problem_active{cause="quorum_at_risk"}
        for: 1m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: One more failure stops the cluster, or one of its groups
          description: "{{ $labels.member }} does not count toward the quorum. `raftdeck status` says why."

      - alert: RaftdeckGroupLacksAReplica
        expr: raftdeck:replica_problem{cause="silent", group!=""}
        for: 10m
        keep_firing_for: 12m
        labels: { severity: warning }
        annotations:
          summary: "A lost replica of group {{ $labels.group }} was not replaced"
          description: The cluster may have no spare node. Add one.

      - alert: RaftdeckNodeIsDown
        expr: >-
          label_replace(
            group without (cause, group, exported_group) (raftdeck_problem_active{cause=~"closed_port|no_answer|silent"}),
            "to", "$1", "member", "(.*)")
        for: 2m
        keep_firing_for: 4m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $labels.to }}"

      - alert: RaftdeckLeaderChangesOften
        expr: raftdeck_problem_active{cause="frequent_elections"}
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: The leader changes often
          description: Look for slow disks, slow connections between the nodes, and too little CPU time.

      - alert: RaftdeckLosesOperations
        expr: raftdeck_problem_active{cause="unknown_outcomes"}
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Clients often do not learn whether their requests were done

      - alert: RaftdeckDiskIsSlow
        expr: raftdeck_problem_active{cause="slow_disk"}
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          description: Each request waits for the disks of a majority.

      - alert: RaftdeckNetworkIsSlow
        expr: >-
          label_replace(raftdeck_problem_active{cause="slow_link"}, "to", "$1", "member", "(.*)")
        for: 5m
        keep_firing_for: 7m
        labels: { severity: warning }
        annotations:
          summary: "The link to {{ $labels.to }} is slow"

      - alert: RaftdeckDiskWillFill
        expr: raftdeck_problem_active{cause="disk_filling"}
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will be low on disk space"
          description: "`raftdeck status` says when."

      - alert: RaftdeckDiskIsFilling
        expr: raftdeck_problem_active{cause="low_disk"}
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is low on disk space"
          description: If a majority of the nodes is, submits are refused. Delete what fills the disk, or enlarge it.

      - alert: RaftdeckMemoryIsFilling
        expr: raftdeck_problem_active{cause="memory"}
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: Jobs and keys are filling their memory
          description: At the limit, new ones are refused. Run or cancel jobs, delete keys, or give the nodes more memory.

      - alert: RaftdeckDiskLostData
        expr: raftdeck_problem_active{cause="resyncing"}
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lacked data for 10 minutes, and cannot vote"

      - alert: RaftdeckClockIsWrong
        expr: raftdeck_problem_active{cause="clock_skew"}
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong; the node does not lead"

      - alert: RaftdeckCertificateExpires
        expr: raftdeck_problem_active{cause="certificate_expires"}
        keep_firing_for: 2m
        annotations:
          summary: >-
            The certificate of {{ $labels.member }}{{ $labels.user }}
            {{ if eq $labels.severity "critical" }}has expired, and no client can connect{{ else }}expires soon{{ end }}
          description: "`raftdeck cert renew` makes a new one. Nodes read it without a restart."

      - alert: RaftdeckBackupIsOverdue
        expr: group by (job, namespace, cluster, exported_cluster) (raftdeck:problem{cause="backup_overdue"})
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: No complete backup in the last 26 hours

      - alert: RaftdeckFaultInjected
        expr: raftdeck_problem_active{cause="fault_injected"}
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has injected faults; `raftdeck heal` ends them"

      - alert: RaftdeckJobsWait
        expr: raftdeck:problem{cause=~"no_worker|job_stuck|jobs_snoozed|paused|throttled|held_by_keys|backlog|queue_full"}
        for: 1m
        keep_firing_for: 2m
        annotations:
          summary: "Queue {{ $labels.queue }} does not keep up: {{ $labels.cause }}"
          description: "`raftdeck status` has the remedy."

      - alert: RaftdeckJobsFail
        expr: raftdeck:problem{cause=~"handler_failing|jobs_discarded|worker_failing|worker_lost|poison_job|schedule_failing"}
        for: 1m
        keep_firing_for: 2m
        annotations:
          summary: "Jobs of {{ $labels.handler }} in queue {{ $labels.queue }} fail: {{ $labels.cause }}"
          description: "`raftdeck status` has the remedy."

      # All causes that no rule above covers.
      - alert: RaftdeckProblem
        expr: >-
          raftdeck:problem{queue="",
          cause!~"closed_port|no_answer|silent|cut_off|quorum_at_risk|frequent_elections|unknown_outcomes|slow_disk|slow_link",
          cause!~"disk_filling|low_disk|memory|resyncing|clock_skew|certificate_expires|backup_overdue|fault_injected"}
          or raftdeck:problem{cause="near_limit"}
        for: 1m
        keep_firing_for: 2m
        annotations:
          summary: "{{ $labels.member }}{{ $labels.user }}{{ $labels.queue }}: {{ $labels.cause }}"
          description: "`raftdeck status` has the remedy."
