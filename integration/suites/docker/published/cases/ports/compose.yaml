services:
  local:
    image: app
    ports: ["8001:80", "0.0.0.0:8002:81"]
  alone:
    image: app
    network_mode: none
    ports: ["8003:80"]
  apart:
    image: app
    network_mode: bridge
    ports: ["8005:80"]
  inner:
    image: app
    networks: [closed]
    ports: ["8004:80"]
networks:
  default:
    driver_opts:
      com.docker.network.bridge.host_binding_ipv4: 127.0.0.1
  closed:
    internal: true
