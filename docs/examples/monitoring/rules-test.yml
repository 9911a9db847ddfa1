# promtool test rules rules-test.yml
rule_files: [rules.yml]
evaluation_interval: 15s

tests:
  - name: two managers report one problem
    interval: 1m
    input_series:
      - series: swarm_problem{instance="m1",kind="crash_loop",severity="fault",stack="shop",object="shop_web"}
        values: 1x5
      - series: swarm_problem{instance="m2",kind="crash_loop",severity="fault",stack="shop",object="shop_web"}
        values: 1x5
      - series: swarm_raft_quorum{instance="m1"}
        values: 1x5
    alert_rule_test:
      - {alertname: Problem, eval_time: 0m, exp_alerts: []}
      - alertname: Problem
        eval_time: 2m
        exp_alerts:
          - exp_labels: {kind: crash_loop, severity: fault, stack: shop, object: shop_web}
            exp_annotations:
              summary: shop_web has the problem crash_loop
              description: '`swarm doctor` says why, and what to do.'

  - name: a manager is cut off, and then the other one loses its quorum too
    interval: 1m
    input_series:
      - series: swarm_problem{instance="m2",kind="no_quorum",severity="fault",object="cluster"}
        values: 1x10
      - series: swarm_raft_quorum{instance="m1"}
        values: 1x4 0x5
    promql_expr_test:
      - expr: count(ALERTS{kind="no_quorum"}) or vector(0)
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: count(ALERTS{kind="no_quorum",alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a task runs out of memory, and a node has no metrics
    interval: 1m
    input_series:
      - series: swarm_task_oom_kills_total{stack="",service="web",task="web.1"}
        values: 0x4 1x5
      - series: up{job="swarm",instance="w2"}
        values: 0x10
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"TaskOutOfMemory|NodeWithoutMetrics",alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 2}]

  - name: a service and a node flap for 21 minutes, and another service has one short outage
    interval: 15s
    input_series:
      - series: swarm_problem{instance="m1",kind="short_of_tasks",severity="fault",object="web"}
        values: >-
          1 1 1 stale _ _ _ 1 1 1 stale _ _ _ 1 1 1 stale _ _ _ 1 1 1 stale _ _ _
          1 1 1 stale _ _ _ 1 1 1 stale _ _ _ 1 1 1 stale _ _ _ 1 1 1 stale _ _ _
          1 1 1 stale _ _ _ 1 1 1 stale _ _ _ 1 1 1 stale _ _ _ 1 1 1 stale _ _ _
      - series: swarm_problem{instance="m1",kind="short_of_tasks",severity="fault",object="db"}
        values: 1 1 1 stale
      - series: up{job="swarm",instance="w2"}
        values: 0x11 1x11 0x11 1x11 0x11 1x11 0x11 1x80
    promql_expr_test:
      # The alerts fire without a break, and end afterwards.
      - expr: count_over_time(ALERTS{alertname="Problem"}[15m:1m])
        eval_time: 20m30s
        exp_samples:
          - labels: '{alertname="Problem",alertstate="firing",kind="short_of_tasks",severity="fault",object="web"}'
            value: 15
      - expr: sum(count_over_time(ALERTS{alertname="NodeWithoutMetrics"}[10m:1m]))
        eval_time: 20m30s
        exp_samples: [{labels: '{}', value: 10}]
      - {expr: 'count_over_time(ALERTS{object="db"}[1h])', eval_time: 20m, exp_samples: []}
      - {expr: ALERTS, eval_time: 33m, exp_samples: []}
