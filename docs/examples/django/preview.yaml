# A preview takes its secrets from variables of the CI job, and `swarm down` removes them.
secrets:
  db_password: !override
    environment: PREVIEW_DB_PASSWORD
  django_key: !override
    environment: PREVIEW_DJANGO_KEY
