# Prometheus and Grafana for a swarm. They find all nodes by themselves.
#
#   1. On each node, write metrics_addr = "0.0.0.0:9323" to /etc/swarm/daemon.toml and restart the
#      daemon. The port has no password: let only the nodes reach it.
#   2. Write your receiver to alertmanager.yml.
#   3. swarm up
#   4. Open http://ANY-NODE:3000, log in as admin with the password admin, and choose another one.
services:
  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    user: root                                    # the socket below belongs to root
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=30d
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: rules, target: /etc/prometheus/rules.yml}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "prometheus:/prometheus"]
    deploy:
      labels:
        swarm.api: read                           # the socket above only answers reads
      placement:
        constraints: [node.role == manager]       # only managers know all nodes

  alertmanager:
    image: prom/alertmanager:v0.28.1
    restart: unless-stopped
    configs:
      - {source: alertmanager, target: /etc/alertmanager/alertmanager.yml}

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    ports: ["3000:3000"]
    configs:
      - {source: datasource, target: /etc/grafana/provisioning/datasources/swarm.yml}
      - {source: dashboards, target: /etc/grafana/provisioning/dashboards/swarm.yml}
      - {source: dashboard, target: /etc/grafana/dashboards/swarm.json}
    volumes: ["grafana:/var/lib/grafana"]

# Each is on the node where its service first ran. To keep the data, add a constraint on node.hostname.
volumes:
  prometheus:
  grafana:

configs:
  prometheus: {file: prometheus.yml}
  rules: {file: rules.yml}
  alertmanager: {file: alertmanager.yml}
  datasource: {file: grafana-datasource.yml}
  dashboards: {file: grafana-dashboards.yml}
  dashboard: {file: dashboard.json}
