# The server listens on IPv6, and its health check asks the service's own name for such an address.
services:
  web:
    image: python:3
    restart: unless-stopped
    command: [-m, http.server, --bind, "::", "8000"]
    healthcheck:
      test: [CMD, python3, -c, "import socket as s; s.socket(s.AF_INET6).connect(('web', 8000))"]
      interval: 1s
      retries: 120
  client:
    image: python:3
    container_name: probe
    entrypoint: [sleep, "100000"]
    init: true
    stop_signal: SIGTERM
    healthcheck: { disable: true }
    depends_on:
      web: { condition: service_healthy }
networks:
  default:
    enable_ipv6: true
