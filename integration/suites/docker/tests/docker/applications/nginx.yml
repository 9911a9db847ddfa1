# One service writes the pages into a volume, and another one serves them.
services:
  writer:
    image: nginx:1
    container_name: probe
    entrypoint: [sh, -c, 'echo written >/pages/news.html && exec sleep 100000']
    init: true
    stop_signal: SIGTERM
    volumes: [pages:/pages]
    healthcheck: { disable: true }
  web:
    image: nginx:1
    restart: unless-stopped
    volumes: [pages:/srv/www:ro]
    depends_on: [writer]
    healthcheck:
      test: wget -q -O /dev/null http://web/news.html
      interval: 1s
      retries: 120
volumes:
  pages:
