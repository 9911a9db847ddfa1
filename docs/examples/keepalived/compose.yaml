# Keeps a floating address on a node whose proxy works. docs/guides/failover.md explains it.
#
#   swarm update --proxy-health-path /proxy-health
#   ADDRESS=192.0.2.100 NODES="192.0.2.11 192.0.2.12 192.0.2.13" swarm up
name: entry

services:
  keepalived:
    build: .
    restart: unless-stopped
    network_mode: host
    cap_add: [NET_ADMIN, NET_RAW]
    environment:
      ADDRESS: ${ADDRESS:?the floating IPv4 address}
      NODES: ${NODES:?the addresses of all nodes that run this service, separated by blanks}
      # The interface that gets the floating address; by default the one with the node's address in NODES.
      INTERFACE: ${INTERFACE:-}
    volumes:
      - ./claim:/usr/local/bin/claim:ro
    deploy:
      mode: global
