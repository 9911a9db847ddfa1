# A Django application with PostgreSQL, a worker and a migration. docs/guides/staging.md takes it to production.
#
#   for name in db_password django_key; do      once for each stack
#       openssl rand -hex 32 | swarm secret create --label com.docker.stack.namespace=shop-staging shop-staging_$name -
#   done
#   swarm up --env-file staging.env             builds it, migrates the database, and prints its address

x-app: &app
  build: .
  environment:
    SITE: ${SITE:?choose an environment, as with --env-file staging.env}
    BANNER: ${BANNER:-}
  secrets: [db_password, django_key]

services:
  migrate:
    <<: *app
    command: python3 -m django migrate --no-input
    depends_on:
      db: {condition: service_healthy}

  web:
    <<: *app
    restart: unless-stopped
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/health')"]
      start_period: 1m
      start_interval: 2s
    deploy:
      replicas: ${WEB_REPLICAS:-1}
      labels:
        swarm.https: ${SITE}

  worker:
    <<: *app
    command: python3 -m django ship_orders
    restart: unless-stopped
    depends_on:
      migrate: {condition: service_completed_successfully}

  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - data:/var/lib/postgresql/data
    stop_grace_period: 1m
    healthcheck:
      # Over TCP: while the image creates the database, a temporary server answers on the socket.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=shop]
      start_period: 5m
      start_interval: 1s

volumes:
  data:

# Only the cluster has their data, so a fresh checkout can deploy.
secrets:
  db_password:
    external: true
    name: ${COMPOSE_PROJECT_NAME}_db_password
  django_key:
    external: true
    name: ${COMPOSE_PROJECT_NAME}_django_key
