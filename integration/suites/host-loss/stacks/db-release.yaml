services:
  db:
    environment:
      RELEASE: ${DB_RELEASE}
