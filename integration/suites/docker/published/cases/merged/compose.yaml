services:
  web:
    extends: { file: common.yaml, service: server }
    privileged: false
    command: []
    environment: [MODE=]
    networks: { default: { aliases: [site] } }
