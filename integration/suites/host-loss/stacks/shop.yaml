# The Django example on the replicated database, and a service with SQLite.
include:
  - path: [../../../../docs/examples/django/compose.yaml, without-db.yaml]
  - path: [../../../../docs/examples/postgres-ha/compose.yaml, db-release.yaml]

services:
  notes:
    image: python:3.13-slim
    command: python3 /notes.py
    restart: unless-stopped
    volumes: [./notes.py:/notes.py:ro, notes:/data]
    deploy:
      labels:
        swarm.https: notes.localhost
        swarm.https.port: "8000"

volumes:
  notes:
    labels:
      swarm.volume.standby: 10s
      swarm.volume.auto-failover: ${MAX_LOSS}s
