# What people do with Ansible's modules for swarms. Variable `api`: the API's URL.
- hosts: localhost
  connection: local
  gather_facts: false
  module_defaults:
    group/community.docker.docker:
      docker_host: "{{ api }}"
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  tasks:
    - community.docker.docker_swarm:
        state: present
    - community.docker.docker_swarm_info:
        nodes: true
        services: true
        tasks: true
        unlock_key: false
      register: info
    - community.docker.docker_node_info:
        self: true
      register: node
    - community.docker.docker_node:
        hostname: "{{ node.nodes[0].ID }}"
        labels: { disk: ssd }
        availability: active
    - community.docker.docker_secret:
        name: key
        data: hello
        labels: { a: b }
    - community.docker.docker_config:
        name: conf
        data: hello
    - community.docker.docker_network:
        name: back
        driver: overlay
        attachable: true
    - community.docker.docker_volume:
        name: data
    - community.docker.docker_swarm_service:
        name: app
        image: busybox:test
        command: sh -c "sleep 10000"
        replicas: 1
        env: { A: "1" }
        labels: { made.by: ansible }
        container_labels: { x: y }
        placement: { constraints: ["node.labels.disk==ssd"] }
        limits: { cpus: 0.5, memory: 50M }
        reservations: { cpus: 0.1, memory: 10M }
        restart_config: { condition: any, delay: 2s, max_attempts: 3, window: 10s }
        update_config: { parallelism: 2, delay: 1s, order: start-first, monitor: 1s, failure_action: rollback }
        stop_grace_period: 1s
        healthcheck: { test: ["CMD", "true"], interval: 5s, timeout: 2s, retries: 3 }
        publish: [{ published_port: 8088, target_port: 80, mode: host }]
        mounts: [{ source: data, target: /data, type: volume }]
        user: root
        working_dir: /
        hosts: { other: 10.9.9.9 }
        dns: [9.9.9.9]
        logging: { driver: json-file, options: { max-size: 1m } }
    - community.docker.docker_swarm_service_info:
        name: app
      register: service
    - community.docker.docker_image_info:
        name: busybox:test
    - community.docker.docker_host_info:
        containers: true
        images: true
        networks: true
        volumes: true
        disk_usage: true
