# The database has no network of its own: clients reach it by the name of its gateway.
x-idle: &idle
  image: redis:7
  entrypoint: [sleep, "100000"]
  init: true
  healthcheck: { disable: true }
services:
  gateway:
    <<: *idle
    restart: unless-stopped
  cache:
    image: redis:7
    restart: unless-stopped
    network_mode: service:gateway
    healthcheck: { interval: 1s }
  client:
    <<: *idle
    container_name: probe
    depends_on:
      cache: { condition: service_healthy }
