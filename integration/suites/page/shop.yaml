# The stack of the long tests. Its image has only BusyBox.
x-task: &task
  image: web:1
  stop_grace_period: 1s

services:
  web:
    <<: *task
    command:
      - sh
      - -c
      - |
        n=0
        until [ -e /tmp/end ]; do
          n=$$((n + 1))
          printf '\033[32mINFO\033[0m GET /products/%d \033[1m200\033[0m %d ms\n' $$n $$((RANDOM % 40))
          sleep 1
        done
        printf '\033[1;31mFATAL\033[0m the database refuses the connection\n' >&2
        read code </tmp/end
        exit $${code:-3}
    deploy: {replicas: 3, restart_policy: {delay: 10s}}

  db:
    <<: *task
    command: sh -c 'echo ready to accept connections; exec sleep 100000'
    volumes: ["orders:/data"]
    deploy:
      placement: {constraints: [node.hostname == m1]}
      resources: {limits: {memory: 64M}}

  report:
    <<: *task
    command: echo 12 orders today
    deploy:
      mode: replicated-job
      labels: {swarm.schedule: "0 3 * * *"}

volumes:
  orders:
