# Overrides docs/examples/keepalived: the hook calls the provider of client.py.
services:
  keepalived:
    environment:
      PROVIDER: ${PROVIDER}
    volumes: !reset []
    configs:
      - {source: claim, target: /usr/local/bin/claim, mode: 0o555}
configs:
  claim:
    content: |
      #!/bin/sh
      exec curl -fsS --data "$$1 $$2" "$$PROVIDER"
