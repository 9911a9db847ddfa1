services:
  web:
    image: busybox:test
    command: sh -c 'cat /run/secrets/key /conf > index.html; exec httpd -f -p 8080'
    working_dir: /srv
    ports: ["8080:8080"]
    configs: [{ source: conf, target: /conf }]
    secrets: [key]
    tmpfs: /srv
    deploy:
      replicas: 2
      update_config: { monitor: 1s, order: start-first }
  client:
    image: busybox:test
    hostname: "peer-{{.Task.Slot}}"
    command: >-
      sh -c 'until wget -q -O - http://web:8080/ && nslookup peer-1; do sleep 1; done;
      echo done; exec sleep 100000'
    stop_grace_period: 1s
configs:
  conf: { file: ./conf.txt }
secrets:
  key: { file: ./key.txt }
