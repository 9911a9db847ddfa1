# Overrides for a cluster of three nodes:
#
#   swarm stack deploy -c compose.yaml -c production.yaml shop

services:
  web:
    deploy:
      replicas: 3

  db:
    deploy:
      resources:
        limits: {memory: 256M}
