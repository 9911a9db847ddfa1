# The application of README and docs/tutorial.md. Set SITE and DB_PASSWORD in .env, and run `swarm up`.

services:
  web:
    build: .                        # built on a host, with no registry
    restart: always
    secrets: [db_password]
    deploy:
      replicas: 2
      labels:
        swarm.https: ${SITE:?}      # a certificate that renews itself
  db:
    image: postgres:17
    restart: always
    environment: {POSTGRES_USER: notes, POSTGRES_PASSWORD_FILE: /run/secrets/db_password}
    secrets: [db_password]
    volumes: ["data:/var/lib/postgresql/data"]
volumes:
  data:
    labels:
      swarm.volume.history: 24h             # undo for a day; commits are slower
secrets:
  db_password: {environment: DB_PASSWORD}
