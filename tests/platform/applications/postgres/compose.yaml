# A database, a one-shot migration and a web service.
x-book: &book
  image: book:${VERSION}
  environment: {PGHOST: db, PGUSER: book, PGPASSWORD: "${PASSWORD}"}

services:
  db:
    image: postgres:15.${VERSION}
    restart: unless-stopped
    environment: {POSTGRES_USER: book, POSTGRES_PASSWORD: "${PASSWORD}"}
    healthcheck:
      test: pg_isready -U book
      # At this interval, regular checks reach the temporary server.
      interval: 2s
      timeout: 1m
    volumes:
      - db:/var/lib/postgresql/data
      - ./init.sql:/docker-entrypoint-initdb.d/init.sql:ro
  migrate:
    <<: *book
    command: migrate
    depends_on:
      db: {condition: service_healthy}
  web:
    <<: *book
    init: true
    restart: unless-stopped
    ports: ["80:8080"]
    depends_on:
      migrate: {condition: service_completed_successfully}

volumes:
  db:
