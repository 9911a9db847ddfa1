services:
  web:
    image: nginx:1.28
    restart: always
    ports: ["8080:80"]
    configs:
      - {source: page, target: /usr/share/nginx/html/index.html}
    deploy: {replicas: 2}
configs:
  page:
    content: |
      Hello, ${WHO:-world}
