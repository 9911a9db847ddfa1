# Services, mounts and networks as in the stack file that Portainer publishes for swarms.
version: "3.2"
services:
  agent:
    image: portainer/agent:lts
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - /var/lib/docker/volumes:/var/lib/docker/volumes
    networks: [agent_network]
    deploy:
      mode: global
      placement: { constraints: [node.platform.os == linux] }
  portainer:
    image: portainer/portainer-ce:lts
    command: -H tcp://tasks.agent:9001 --tlsskipverify
    ports: ["9443:9443"]
    volumes: [portainer_data:/data]
    networks: [agent_network]
    deploy:
      placement: { constraints: [node.role == manager] }
networks:
  agent_network: { driver: overlay, attachable: true }
volumes:
  portainer_data:
