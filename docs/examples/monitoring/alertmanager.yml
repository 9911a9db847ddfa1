route:
  receiver: team
  group_by: [alertname, kind]
  repeat_interval: 12h

receivers:
  - name: team
    webhook_configs:
      # Replace it with email_configs, slack_configs, pagerduty_configs or others:
      # https://prometheus.io/docs/alerting/latest/configuration/#receiver
      - url: http://alerts.example/
