# Two services on two networks, for the time of `docker compose up`.
services:
  db:
    image: busybox:test
    command: ["sh", "-c", "echo open > /data/state; exec httpd -f -h /data"]
    volumes: ["data:/data"]
    networks:
      back: {aliases: [database]}
    healthcheck: {test: ["CMD", "wget", "-qO-", "http://127.0.0.1/state"], interval: 1s, start_interval: 100ms, start_period: 10s}
  web:
    image: busybox:test
    command: ["sh", "-c", "mkdir /www; wget -O /www/index.html http://database/state && exec httpd -f -h /www"]
    depends_on:
      db: {condition: service_healthy}
    environment: {DB_HOST: database}
    networks: [default, back]
    ports: ["127.0.0.1:18080-18089:80"]

networks:
  back: {internal: true}

volumes:
  data:
