groups:
  - name: hosts
    rules:
      - alert: HostGone
        expr: group by (nodename) (max_over_time(node_uname_info[10m])) unless group by (nodename) (node_uname_info)
        for: 5s
        annotations: {summary: "{{ $labels.nodename }} answered within ten minutes and does not now"}
      - alert: DiskNearlyFull
        expr: node_filesystem_avail_bytes{mountpoint="/"} / node_filesystem_size_bytes < 0.1
        for: 5m
        annotations: {summary: "{{ $labels.instance }} has less than a tenth of its disk left"}
      - alert: MemoryNearlyFull
        expr: node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes < 0.1
        for: 5m
        annotations: {summary: "{{ $labels.instance }} has less than a tenth of its memory left"}

  # docs/reference/metrics.md describes the metrics.
  - name: swarm
    rules:
      - alert: NoLeader
        expr: max(swarm_raft_is_leader) == 0
        for: 1m
        annotations: {summary: "The swarm has no leader. Start more than half of the managers."}
      - alert: ManagerUnreachable
        expr: swarm_raft_reachable_voters < swarm_raft_voters
        for: 5s
        annotations: {summary: "The leader reaches only {{ $value }} managers. Run `swarm doctor`."}
      - alert: ManagerDiskSlow
        expr: swarm_raft_log_sync_seconds > 0.1
        for: 10m
        annotations: {summary: "The disk of {{ $labels.instance }} slows down every change of the swarm."}
      - alert: NodeDown
        expr: swarm_nodes{state="down"} > 0
        for: 1m
        annotations: {summary: "{{ $value }} nodes are down. Run `swarm node ls`."}
      - alert: MetricsUnavailable
        expr: up{job=~"agents|managers"} == 0
        for: 5m
        annotations: {summary: "{{ $labels.instance }} serves no metrics. Check swarm-agent and its metrics-addr."}
      - alert: PathFailed
        expr: swarm_failed_paths > 0
        annotations: {summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes over {{ $labels.transport }}. Run `swarm doctor`."}
      - alert: PathUnstable
        expr: changes(swarm_peer_avoidances_total[1h]) > 5
        annotations: {summary: "{{ $labels.instance }} keeps losing its path to other nodes. The log of swarm-agent names them."}
      - alert: NetworkProblem
        expr: swarm_dataplane_problems > 0
        for: 2m
        annotations: {summary: "{{ $labels.instance }} cannot configure a network or a port. Run `swarm doctor`."}
      - alert: NetworkChangedRepeatedly
        expr: changes(swarm_dataplane_repairs_total[1h]) > 5
        annotations: {summary: "Another program on {{ $labels.instance }} keeps changing the networks. Read the log of swarm-agent."}
      - alert: ReplicasMissing
        expr: max by (service) (swarm_service_running_tasks < swarm_service_desired_tasks)
        for: 5m
        annotations: {summary: "{{ $labels.service }} runs only {{ $value }} tasks. Run `swarm service ps --no-trunc {{ $labels.service }}`."}
      - alert: TasksWaiting
        expr: sum by (service, reason) (swarm_service_waiting_tasks) > 0
        for: 10m
        annotations: {summary: "{{ $value }} tasks of {{ $labels.service }} wait: {{ $labels.reason }}."}
      - alert: ServiceRestarting
        expr: sum by (service) (increase(swarm_service_restarts_total[10m])) > 3
        annotations: {summary: "{{ $labels.service }} keeps restarting. Run `swarm service logs {{ $labels.service }}`."}
      - alert: TaskNearMemoryLimit
        expr: swarm_task_memory_bytes / swarm_task_memory_limit_bytes > 0.9
        for: 5m
        annotations: {summary: "{{ $labels.service }}.{{ $labels.slot }} uses over 90 % of its memory limit."}
      - alert: ImagePullsFailing
        expr: increase(swarm_image_pull_failures_total[10m]) > 3
        for: 10m
        annotations: {summary: "{{ $labels.instance }} cannot pull images. Read the log of swarm-agent."}
      # A certificate of 90 days is renewed with 18 days left at the latest.
      - alert: CertificateExpiring
        expr: swarm_certificate_days_left{certificate="node"} < 14 or swarm_certificate_days_left{certificate="root"} < 90
        annotations: {summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires soon. Run `swarm doctor`."}
      - alert: RouteFailing
        expr: max by (service) (swarm_route_errors) > 0
        for: 5m
        annotations: {summary: "A route of {{ $labels.service }} does not work. Run `swarm route ls`."}
      - alert: RouteCertificateNotRenewed
        expr: max by (host) (swarm_route_certificate_failures > 0 or swarm_route_certificate_days_left{source="secret"} < 14)
        for: 1h
        annotations: {summary: "{{ $labels.host }} needs a new certificate. Run `swarm route ls`."}
      - alert: ScheduledJobFailed
        expr: max by (service) (swarm_job_last_run_failed) > 0
        annotations: {summary: "The last run of {{ $labels.service }} has failed. Run `swarm service runs`."}
      - alert: BackupOverdue
        expr: time() - max(swarm_last_backup_timestamp_seconds) > 2 * 86400
        annotations: {summary: "The swarm has no backup of the last two days. Run `swarm backup`."}
