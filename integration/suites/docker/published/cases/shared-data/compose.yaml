# Services that write to the same data on purpose, as in the files of Nextcloud and Zammad. None needs a label.
services:
  permissions:
    image: busybox
    volumes: ["html:/var/www/html", "./files:/files"]
  app:
    image: nextcloud
    volumes: ["html:/var/www/html", "./files:/files"]
    depends_on: {permissions: {condition: service_completed_successfully}}
  cron:
    image: nextcloud
    entrypoint: /cron.sh
    volumes: ["html:/var/www/html", "./files:/files"]
  web:
    image: nginx
    volumes: ["html:/var/www/html:ro", "/var/cache/nginx", "/etc/localtime:/etc/localtime"]
    deploy: {replicas: 2}
  backup:
    image: nextcloud
    volumes_from: [app]
volumes:
  html: {name: fixed-html}
