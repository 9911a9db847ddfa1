# The health check asks the service's own name, and a migration waits for it.
services:
  db.main:
    image: postgres:15
    container_name: database
    restart: unless-stopped
    shm_size: 128mb
    volumes: [data:/data]
    healthcheck:
      test: [CMD-SHELL, pg_isready -h $$0, db.main]
      interval: 1s
      retries: 120
  migrate:
    image: postgres:15
    entrypoint: []
    command: [sh, -c, 'psql -h database -c "create table pages as select $$ROW as text"']
    environment:
      ROW: "'{{ title }}'"
    depends_on:
      db.main: { condition: service_healthy }
  shell:
    image: postgres:15
    container_name: probe
    entrypoint: [sleep, "100000"]
    init: true
    depends_on:
      migrate: { condition: service_completed_successfully }
volumes:
  data:
