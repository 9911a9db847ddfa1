# Keys that `docker stack deploy` honours. No task runs.
x-nowhere: &nowhere {constraints: [node.id==nowhere]}
services:
  plain: {image: a, deploy: {placement: *nowhere}}
  process:
    image: registry.example/b:1
    entrypoint: /run.sh -p
    command: [x, y]
    environment: {A: b, A-B: 1, B: 1}
    hostname: foo
    user: someone
    working_dir: /code
    init: true
    tty: true
    stdin_open: true
    read_only: true
    stop_signal: SIGUSR1
    stop_grace_period: 20s
    labels: {a: 1}
    cap_add: [sys_time]
    cap_drop: [NET_ADMIN, CHOWN]
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}}
    dns: 8.8.8.8
    dns_search: dc1.example.com
    extra_hosts: {somehost: "162.242.195.82", v6: "::1"}
    deploy: {placement: *nowhere}
  checked:
    image: a
    healthcheck: {test: run, interval: 10s, timeout: 1s, retries: 5, start_period: 15s, start_interval: 5s}
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    restart: on-failure:3
    deploy: {placement: *nowhere}
  unchecked:
    image: a
    healthcheck: {disable: true}
    restart: unless-stopped
    isolation: default
    logging: {driver: syslog}
    deploy: {placement: *nowhere}
  files:
    image: a
    volumes:
    - /var/lib/mysql
    - /opt/data/:/data:ro,rslave
    - data:/named:nocopy
    - labelled:/labelled
    - outside:/outside
    - {type: bind, source: /opt, target: /opt, consistency: cached}
    - {type: tmpfs, target: /t, tmpfs: {size: 10000}}
    - {type: tmpfs, target: /u}
    - {type: volume, source: data, target: /v, volume: {nocopy: true, subpath: a}}
    deploy: {placement: *nowhere}
  secretive:
    image: a
    secrets: [z, {source: s, target: x, uid: '103', gid: '103', mode: 0440}]
    configs: [c, {source: b, target: /etc/b}]
    deploy: {placement: *nowhere}
  ports:
    image: a
    ports: [8443, 8080, "8000:8000", "53:53/udp", "53:53/tcp", "9090-9091:8080-8081", "49100:22/udp", {target: 1, published: 2, mode: host, protocol: udp}]
    deploy: {placement: *nowhere}
  joined:
    image: a
    networks: {default: , front: {aliases: [b, a]}, back: }
    deploy: {placement: *nowhere}
  hosted: {image: a, networks: [host], deploy: {placement: *nowhere}}
  scheduled:
    image: a
    deploy:
      replicas: 0
      labels: {x: y}
      endpoint_mode: dnsrr
      rollback_config: {parallelism: 3, delay: 10s, failure_action: continue, monitor: 60s, max_failure_ratio: 0.3, order: start-first}
      update_config: {parallelism: 0, delay: 10s}
      resources:
        limits: {cpus: '0.01', memory: 50M, pids: 100}
        reservations: {cpus: '0.001', memory: 20M}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      placement: {constraints: [node.id==foo], max_replicas_per_node: 5, preferences: [{spread: node.labels.az}]}
  restarted:
    image: a
    deploy: {restart_policy: {condition: any}, update_config: {order: start-first}, rollback_config: {}, placement: *nowhere}
  everywhere: {image: a, deploy: {mode: global, placement: *nowhere}}
  once: {image: a, deploy: {mode: replicated-job, replicas: 3, placement: *nowhere}}
  once-everywhere: {image: a, deploy: {mode: global-job, placement: *nowhere}}
networks:
  front: {attachable: true}
  back: {internal: true, labels: {a: b}, driver: overlay, ipam: {config: [{subnet: 10.5.0.0/24}]}}
  host: {external: true, name: host}
volumes:
  data:
  labelled: {labels: {a: b}, driver: local, driver_opts: {type: tmpfs, device: tmpfs}}
  outside: {external: true}
secrets:
  s: {file: ./key.txt}
  z: {file: ./key.txt, name: keys_other}
configs:
  b: {file: ./conf.txt, labels: {a: b}}
  c: {file: ./conf.txt, template_driver: golang}
