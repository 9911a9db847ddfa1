name: shop
services:
  db:
    image: app:1
    environment: { REVISION: "${REVISION:-1}" }
    volumes: [/anonymous, "files:/files"]
    healthcheck: { test: [CMD, "true"], interval: 200ms }
  web:
    image: app:2
    depends_on: { db: { condition: service_healthy } }
    ports: ["8080:80"]
    restart: unless-stopped
    cpu_shares: 512
volumes:
  files:
