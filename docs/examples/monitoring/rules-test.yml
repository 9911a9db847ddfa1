# promtool test rules rules-test.yml
rule_files: [rules.yml]
evaluation_interval: 1m

tests:
  - name: a service that lacks tasks for long, and a job that is not done
    interval: 1m
    input_series:
      - series: swarm_service_tasks_desired{instance="m1",stack="shop",service="shop_web",mode="replicated"}
        values: 3x20
      - series: swarm_service_tasks_running{instance="m1",stack="shop",service="shop_web",mode="replicated"}
        values: 3x4 2x15
      # Another manager reports the same.
      - series: swarm_service_tasks_desired{instance="m2",stack="shop",service="shop_web",mode="replicated"}
        values: 3x20
      - series: swarm_service_tasks_running{instance="m2",stack="shop",service="shop_web",mode="replicated"}
        values: 3x4 2x15
      - series: swarm_service_tasks_desired{instance="m1",stack="",service="backup",mode="replicated-job"}
        values: 1x20
      - series: swarm_service_tasks_running{instance="m1",stack="",service="backup",mode="replicated-job"}
        values: 0x20
    alert_rule_test:
      - {alertname: ServiceShortOfTasks, eval_time: 8m, exp_alerts: []}
      - alertname: ServiceShortOfTasks
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, stack: shop, service: shop_web}
            exp_annotations:
              summary: Service shop_web is short of 1 tasks
              description: '`swarm service ps shop_web` shows why.'
      - {alertname: ServiceDown, eval_time: 12m, exp_alerts: []}

  - name: a service without tasks, and one that is scaled to none
    interval: 1m
    input_series:
      - series: swarm_service_tasks_desired{instance="m1",stack="",service="web",mode="global"}
        values: 2x10
      - series: swarm_service_tasks_running{instance="m1",stack="",service="web",mode="global"}
        values: 0x10
      - series: swarm_service_tasks_desired{instance="m1",stack="",service="off",mode="replicated"}
        values: 0x10
      - series: swarm_service_tasks_running{instance="m1",stack="",service="off",mode="replicated"}
        values: 0x10
      - series: swarm_service_update_paused{instance="m1",stack="",service="web",mode="global"}
        values: 1x10
    alert_rule_test:
      - alertname: ServiceDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, service: web}
            exp_annotations:
              summary: Service web has no running task
              description: '`swarm service ps web` shows why.'
    promql_expr_test:
      - expr: count(ALERTS{alertname="UpdatePaused",service="web",alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: a job that fails and then succeeds, and one that hangs
    interval: 1m
    input_series:
      - series: swarm_job_failed_runs{instance="m1",stack="",service="backup"}
        values: 1x4 0x5
      - series: swarm_job_skipped_runs_total{instance="m1",stack="",service="import"}
        values: 2x5 3x4
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~"Job.*"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="JobFailed"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertname=~"Job.*"})
        eval_time: 8m
        exp_samples: [{labels: '{alertname="JobSkipsRuns"}', value: 1}]

  - name: a task that fails again and again, in the end for lack of memory
    interval: 1m
    input_series:
      - series: swarm_task_restarts_total{instance="w1",stack="",service="web",task="web.1"}
        values: 0x5 1+1x10
      - series: swarm_task_oom_kills_total{instance="w1",stack="",service="web",task="web.1"}
        values: 0x14 1
    promql_expr_test:
      - expr: count(ALERTS{alertname="TaskRestartsOften",task="web.1"}) or vector(0)
        eval_time: 5m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertname="TaskRestartsOften",task="web.1"})
        eval_time: 12m
        exp_samples: [{value: 1}]
      - expr: count(ALERTS{alertname="TaskOutOfMemory",task="web.1"})
        eval_time: 15m
        exp_samples: [{value: 1}]

  - name: a node that is down, one that is not scraped, and one with a full disk
    interval: 1m
    input_series:
      - series: swarm_node_up{instance="m1",node="w1",node_id="a"}
        values: 1 0x30
      - series: swarm_node_up{instance="m1",node="w2",node_id="b"}
        values: 1x30
      - series: up{job="swarm",instance="w2"}
        values: 0x30
      - series: swarm_disk_free_bytes{instance="w2",path="/var/lib/swarm"}
        values: 9x30
      - series: swarm_disk_size_bytes{instance="w2",path="/var/lib/swarm"}
        values: 100x30
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, node: w1, node_id: a}
            exp_annotations:
              summary: Node w1 is down
              description: Its tasks run on other nodes. If it is gone permanently, run `swarm node rm`.
    promql_expr_test:
      - expr: count(ALERTS{alertname="NodeWithoutMetrics",instance="w2",alertstate="firing"})
        eval_time: 6m
        exp_samples: [{value: 1}]
      - expr: count(ALERTS{alertname="DiskNearlyFull",instance="w2",alertstate="firing"})
        eval_time: 11m
        exp_samples: [{value: 1}]

  - name: managers that fail one by one, and a certificate that is not renewed
    interval: 1m
    input_series:
      - series: swarm_raft_leader{instance="m1"}
        values: 1x20 0x20
      - series: swarm_raft_voters{instance="m1"}
        values: 3x40
      - series: swarm_raft_reachable{instance="m1"}
        values: 3x5 2x15 1x20
      - series: swarm_raft_quorum{instance="m1"}
        values: 1x20 0x20
      - series: swarm_certificate_expiry_timestamp_seconds{instance="m1",certificate="node"}
        values: 90000x90
    promql_expr_test:
      - expr: count(ALERTS{alertname="NoManagerToSpare"}) or vector(0)
        eval_time: 4m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertname="NoManagerToSpare",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{value: 1}]
      - expr: count(ALERTS{alertname="NoQuorum"}) or vector(0)
        eval_time: 12m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertname="NoQuorum",alertstate="firing"})
        eval_time: 23m
        exp_samples: [{value: 1}]
      - expr: count(ALERTS{alertname="CertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples: [{value: 1}]

  - name: a backup that fails, and is overdue later
    interval: 1m
    input_series:
      - series: swarm_volume_backup_failed{instance="m1",stack="shop",volume="shop_pg"}
        values: 0x5 1x20
      - series: swarm_volume_backup_overdue{instance="m1",stack="shop",volume="shop_pg"}
        values: 0x15 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"VolumeBackup.*"}) or vector(0)
        eval_time: 4m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertname="VolumeBackupFailed",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{value: 1}]
      - expr: count(ALERTS{alertname="VolumeBackupOverdue",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{value: 1}]

  - name: a backup of the cluster that fails
    interval: 1m
    input_series:
      - series: swarm_cluster_backup_healthy{instance="m1"}
        values: 1x5 0x30
    promql_expr_test:
      - expr: count(ALERTS{alertname="ClusterBackupFails",alertstate="firing"})
        eval_time: 25m
        exp_samples: [{value: 1}]
