services:
  search.indexer:
    image: app
    container_name: indexer
    networks: [network-of-the.indexer]
  consumer-of-transactions-for-subscriptions:
    image: app
    networks: [network-of-the.indexer]
    volumes: [/state]
    secrets: [password-of-the-consumer]
    depends_on: [search.indexer]
networks:
  network-of-the.indexer:
secrets:
  password-of-the-consumer: { file: ./expected }
