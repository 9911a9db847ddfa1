services:
  web:
    ports: ["8080:80"]
