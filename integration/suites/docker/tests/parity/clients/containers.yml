# What people do with Ansible's modules for containers.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  tasks:
    - community.docker.docker_network:
        name: back
        ipam_config: [{ subnet: 198.18.1.0/24 }]
    - community.docker.docker_volume:
        name: files
    - community.docker.docker_container:
        name: web
        image: app:latest
        pull: never
        env: { A: "1" }
        labels: { a: "1" }
        volumes: ["files:/files", "/etc/hostname:/host:ro"]
        published_ports: ["8080:80"]
        networks: [{ name: back, aliases: [www], ipv4_address: 198.18.1.9 }]
        restart_policy: unless-stopped
        memory: 64M
        cpu_shares: 512
        capabilities: [NET_ADMIN]
        ulimits: ["nofile:100:200"]
        healthcheck: { test: [CMD, "true"], interval: 5s }
        comparisons: { env: strict, volumes: strict, published_ports: strict, networks: strict }
