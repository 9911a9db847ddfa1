# Every manager reports services and nodes, so the rules take the maximum or minimum of all managers.
groups:
  - name: services
    rules:
      - alert: ServiceShortOfTasks
        expr: >
          max by (stack, service)
          (swarm_service_tasks_desired{mode!~".*-job"} - swarm_service_tasks_running) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Service {{ $labels.service }} is short of {{ $value }} tasks
          description: '`swarm service ps {{ $labels.service }}` shows why.'
      - alert: ServiceDown
        expr: >
          max by (stack, service) (swarm_service_tasks_running{mode!~".*-job"}) == 0
          and max by (stack, service) (swarm_service_tasks_desired) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Service {{ $labels.service }} has no running task
          description: '`swarm service ps {{ $labels.service }}` shows why.'
      - alert: UpdatePaused
        expr: max by (stack, service) (swarm_service_update_paused) > 0
        labels: {severity: warning}
        annotations:
          summary: The update of service {{ $labels.service }} has failed and is paused
          description: >
            `swarm service inspect --pretty {{ $labels.service }}` shows why. Update the service again, or
            return to its last version: `swarm service rollback {{ $labels.service }}`.
      - alert: DeploymentFailed
        expr: max by (stack) (swarm_deployment_state{state="failed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: A deployment of stack {{ $labels.stack }} has failed and was not rolled back
          description: '`swarm stack status {{ $labels.stack }}` says why, and what to do.'
      - alert: TaskRestartsOften
        expr: sum by (stack, service, task) (increase(swarm_task_restarts_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: Task {{ $labels.task }} has restarted {{ $value | printf "%.0f" }} times in 15 minutes
          description: '`swarm service ps {{ $labels.service }}` shows how it ended.'
      - alert: TaskOutOfMemory
        expr: sum by (stack, service, task) (increase(swarm_task_oom_kills_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Task {{ $labels.task }} ran out of memory
          description: Raise the memory limit of service {{ $labels.service }}, or find the leak.

  - name: jobs
    rules:
      - alert: JobFailed
        expr: max by (stack, service) (swarm_job_failed_runs) > 0
        labels: {severity: warning}
        annotations:
          summary: The last run of job {{ $labels.service }} has failed
          description: '`swarm service ps {{ $labels.service }}` shows why.'
      - alert: JobSkipsRuns
        expr: max by (stack, service) (increase(swarm_job_skipped_runs_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.service }} skips runs because the previous run has not ended
          description: Limit its runs with `swarm service update --job-timeout`.

  - name: volumes
    rules:
      - alert: VolumeBackupFailed
        expr: max by (stack, volume) (swarm_volume_backup_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: The last backup of volume {{ $labels.volume }} has failed
          description: '`swarm doctor` shows why.'
      - alert: VolumeBackupOverdue
        expr: max by (stack, volume) (swarm_volume_backup_overdue) > 0
        labels: {severity: critical}
        annotations:
          summary: The scheduled backup of volume {{ $labels.volume }} is more than an hour late
          description: Run `swarm volume backup {{ $labels.volume }}`.

  - name: nodes
    rules:
      - alert: NodeDown
        expr: min by (node, node_id) (swarm_node_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} is down
          description: Its tasks run on other nodes. If it is gone permanently, run `swarm node rm`.
      - alert: NodeWithoutMetrics
        expr: up{job="swarm"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} answers no request for metrics
          description: Check `metrics_addr` in its /etc/swarm/daemon.toml, and its firewall.
      - alert: DiskNearlyFull
        expr: swarm_disk_free_bytes / swarm_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free
          description: >
            The disk holds {{ $labels.path }}. Remove images (`swarm image prune --all`) or volumes
            (`swarm volume prune`), or use a larger disk.

  - name: managers
    rules:
      - alert: NoQuorum
        expr: max(swarm_raft_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The managers have no quorum
          description: >
            Tasks keep running, but nothing can be changed. Start the other managers again, or see
            docs/guides/repair.md.
      - alert: NoManagerToSpare
        expr: >
          max(swarm_raft_reachable - floor(swarm_raft_voters / 2) and swarm_raft_leader == 1) <= 1
          and max(swarm_raft_voters) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster stops accepting changes if one more manager fails
          description: '`swarm node ls` shows which managers are unreachable. Use three or five.'
      - alert: ClusterBackupFails
        expr: min(swarm_cluster_backup_healthy) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup of the cluster has failed, is overdue or is paused
          description: '`swarm doctor` says why.'
      - alert: CertificateExpires
        # Nodes renew their certificates long before that. With `--cert-expiry` below 30 days, use less.
        expr: swarm_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in
            {{ $value | humanizeDuration }}
          description: >
            Check that the node reaches the managers. For the root certificate, run `swarm ca --rotate`.
