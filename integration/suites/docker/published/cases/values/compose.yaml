services:
  bare:
    image: app
    entrypoint: []
    dns_search: ""
    environment:
      FORMAT: "{{ .Level }} {{"
      HASH: $2a$14$1 $(date)
    healthcheck:
      test: [CMD-SHELL, 'test "$$0" = one', one]
  given:
    image: app
    entrypoint: ""
    command: serve --name "a b"
    user: app:video
    group_add: [audio]
    working_dir: /srv
    hostname: given
    init: true
    read_only: true
    cap_drop: [ALL]
    cap_add: [net_bind_service]
    security_opt: [no-new-privileges:true]
    mem_limit: 64m
    cpus: 0.5
    pids_limit: 200
    shm_size: 16m
    ulimits: { nofile: { soft: 1000, hard: 2000 } }
    sysctls: { net.core.somaxconn: 999 }
    extra_hosts: ["far:192.0.2.7"]
    tmpfs: ["/cache:size=1m"]
    volumes: [./expected:/etc/expected:ro, data:/data, /scratch]
    secrets: [key]
  radio:
    image: app
    command: []
    privileged: true
    devices: [/dev/null:/dev/radio]
volumes:
  data:
secrets:
  key: { file: ./expected }
