# The test creates the external volumes, apart from the one that no active service mounts.
services:
  db:
    image: postgres
    volumes: ["pgdata:/var/lib/postgresql/data", "media:/media"]
  worker:
    image: postgres
    volumes: ["media:/media"]
  restore:
    image: postgres
    profiles: [tools]
    volumes: ["dumps:/dumps"]
volumes:
  pgdata: {external: true}
  media: {external: true, name: media-of-another-project}
  dumps: {external: true}
