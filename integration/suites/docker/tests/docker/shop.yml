services:
  db:
    image: redis:7
    volumes: ["data:/data"]
    networks:
      back: {aliases: [database]}
    healthcheck: {test: ["CMD", "redis-cli", "set", "state", "open"], interval: 1s, start_interval: 100ms, start_period: 10s}
  web:
    image: redis:7
    entrypoint: []
    command: ["sh", "-c", "redis-cli -h $$DB_HOST get state > /tmp/index.html && ls /tmp && exec httpd -f -h /tmp"]
    user: root
    healthcheck: {test: ["CMD", "wget", "-qO-", "http://127.0.0.1/"], interval: 1s, start_interval: 100ms, start_period: 10s}
    depends_on:
      db: {condition: service_healthy}
    environment: {DB_HOST: database}
    networks: [default, back]
    ports: ["127.0.0.1:18080-18089:80"]

networks:
  back: {internal: true}

volumes:
  data:
