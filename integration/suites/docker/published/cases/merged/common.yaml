services:
  server:
    image: app
    privileged: true
    command: debug
    environment: { MODE: debug }
    ports: ["5353:53", "5353:53/udp"]
    networks: { default: { aliases: [www] } }
  unused:
    image: app
    device_cgroup_rules: ["c 188:* rwm"]
