# Traefik in front of the services of a swarm, with a service that answers who it is:
#
#   swarm up -p edge
#   curl -H 'Host: whoami.example' http://ANY-NODE/
#
# Services of other stacks join the network edge as an external one.
services:
  traefik:
    image: traefik:v3.7
    restart: unless-stopped
    command:
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=edge
      - --entryPoints.web.address=:80
    ports: ["80:80"]
    networks: [edge]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy:
      labels:
        swarm.api: read                           # the socket above only answers reads
      placement:
        constraints: [node.role == manager]       # only managers know all services

  whoami:
    image: traefik/whoami:v1.11
    restart: unless-stopped
    networks: [edge]
    deploy:
      replicas: 2
      labels:
        traefik.enable: "true"
        traefik.http.routers.whoami.rule: Host(`whoami.example`)
        traefik.http.services.whoami.loadbalancer.server.port: "80"
        traefik.swarm.lbswarm: "true"             # Swarm balances the requests

networks:
  edge:
    name: edge
    driver: overlay
