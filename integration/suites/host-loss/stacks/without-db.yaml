services:
  db: !reset null
volumes:
  data: !reset null
