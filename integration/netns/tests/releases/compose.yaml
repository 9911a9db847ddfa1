x-common: &common
  image: postgres:15
  entrypoint: [sh, -c]
  environment: {VERSION: "@VERSION@", PGHOST: db, PGUSER: postgres}
  secrets: [key]
  stop_signal: SIGKILL

services:
  db:
    image: postgres:15
    volumes: ["pg:/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 5s, start_period: 60s, start_interval: 500ms}

  migrate:
    <<: *common
    command:
      - >-
        psql -v ON_ERROR_STOP=1 -c 'CREATE TABLE IF NOT EXISTS orders (version int)'
        -c 'CREATE TABLE IF NOT EXISTS migrations (version int)'
        -c "INSERT INTO migrations VALUES ($$VERSION)"
    depends_on: {db: {condition: service_healthy}}
    deploy: {restart_policy: {condition: none}}

  app:
    <<: *common
    command: ["exec httpd -f -p 8080 -h /www"]
    configs: [{source: order, target: /www/cgi-bin/order, mode: 0o755}]
    healthcheck: {test: "wget -qO- 127.0.0.1:8080/cgi-bin/order", interval: 1s, retries: 5}
    ports: [{target: 8080, published: 8080}]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy:
      replicas: 2
      labels: {swarm.shutdown-delay: 2s}
      placement:
        constraints:
          - node.role == worker # app
      update_config: {order: start-first, monitor: 2s}
      rollback_config: {order: start-first, monitor: 2s}

  worker:
    <<: *common
    command: ["exec sleep 1000000"]
    depends_on: {migrate: {condition: service_completed_successfully}}

volumes: {pg: }
secrets: {key: {file: key}}
configs:
  order:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      /usr/lib/postgresql/15/bin/psql -c "INSERT INTO orders VALUES ($$VERSION)" 2>&1
