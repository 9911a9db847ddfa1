# The managers judge the cluster, and all of them report the same problems: docs/guides/monitoring.md. The other
# rules cover what only Prometheus sees.
groups:
  - name: swarm
    rules:
      - record: swarm:problem
        # A manager that is cut off reports no_quorum, although the other managers may have a leader.
        expr: >
          max by (kind, severity, stack, object) (swarm_problem{kind!="no_quorum"}
          or swarm_problem unless on () swarm_raft_quorum == 1)
      # Unlike `for`, counting adds up the episodes of a problem that flaps. This one needs a minute in all.
      - alert: Problem
        expr: swarm:problem and count_over_time(swarm:problem[15m:15s]) > 4
        keep_firing_for: 10m
        annotations:
          summary: '{{ $labels.object }} has the problem {{ $labels.kind }}'
          description: '`swarm doctor` says why, and what to do.'
      - alert: TaskOutOfMemory
        expr: sum by (stack, service, task) (increase(swarm_task_oom_kills_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Task {{ $labels.task }} ran out of memory
          description: Raise the memory limit of service {{ $labels.service }}, or find the leak.
      - alert: NodeWithoutMetrics
        expr: up{job="swarm"} == 0 and count_over_time((up{job="swarm"} == 0)[30m:15s]) > 20
        keep_firing_for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} answers no request for metrics
          description: Check `metrics_addr` in its /etc/swarm/daemon.toml, and its firewall.
