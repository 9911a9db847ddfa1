# HTTPS for all services with a host name in their labels. README.md says how to start.
services:
  traefik:
    image: traefik:v3.7
    command:
      - --ping
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=edge
      - --providers.file.filename=/run/secrets/certificates.yml
      - --entryPoints.web.address=:80
      - --entryPoints.web.http.redirections.entryPoint.to=websecure
      - --entryPoints.websecure.address=:443
      - --entryPoints.websecure.http.tls=true
    ports: ["80:80", "443:443"]
    networks: [edge]
    secrets: [{source: certificates, target: certificates.yml}]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    healthcheck: {test: [CMD, traefik, healthcheck, --ping], interval: 5s}
    deploy:
      mode: global
      labels:
        swarm.api: read                           # the socket above only answers reads
      placement:
        constraints: [node.role == manager]       # only managers know all services
      update_config: {order: start-first}

  # Gets and renews the certificates.
  certificates:
    image: certbot/certbot:v5.1.0
    entrypoint: [python3, /renew.py, /run/secrets/certificates.yml]
    environment:
      ACME_SERVER: https://acme-v02.api.letsencrypt.org/directory
    networks: [edge]
    configs: [{source: renew, target: /renew.py}]
    secrets: [{source: certificates, target: certificates.yml, mode: 0400}]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    deploy:
      mode: replicated-job
      labels:
        swarm.schedule: "17 * * * *"
        # The certificate authority asks here whether a host name leads to this swarm.
        traefik.enable: "true"
        traefik.http.routers.acme.rule: PathPrefix(`/.well-known/acme-challenge/`)
        traefik.http.routers.acme.priority: "100000"
        traefik.http.services.acme.loadbalancer.server.port: "80"
        traefik.swarm.lbswarm: "true"
      placement:
        constraints: [node.role == manager]
      restart_policy: {condition: none}

  # An example of a service: replace it by your own.
  whoami:
    image: traefik/whoami:v1.11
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
configs:
  renew: {file: ./renew.py}
secrets:
  certificates: {external: true}
