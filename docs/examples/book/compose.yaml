# A guest book with a database and a cache. Change the password in `.env`, and run `scrapctl apply -f compose.yaml`.
# `curl -d 'Hello' http://ADDRESS/` adds an entry, and `curl http://ADDRESS/` shows the newest ones.
services:
  web:
    # This image of PHP has the extensions for PostgreSQL and Redis.
    image: serversideup/php:8.2-cli
    command: php -S 0.0.0.0:8080 /srv/index.php
    init: true
    restart: unless-stopped
    environment:
      DB_PASSWORD: ${DB_PASSWORD:?write it into .env}
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_healthy}
    healthcheck:
      test: [CMD, php, -r, "exit(file_get_contents('http://127.0.0.1:8080/') === false ? 1 : 0);"]
      interval: 10s
    ports:
      - "80:8080"
    volumes:
      - ./index.php:/srv/index.php:ro
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_USER: book
      POSTGRES_PASSWORD: ${DB_PASSWORD:?write it into .env}
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, book]
      interval: 10s
      start_period: 5m
    ports:
      # Other machines cannot connect to it. `scrapctl forward book 5432` reaches it.
      - "127.0.0.1:5432:5432"
    volumes:
      - db:/var/lib/postgresql/data
  cache:
    image: redis:7
    restart: unless-stopped
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 10s

volumes:
  db:
