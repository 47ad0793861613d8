# A database, and a web service that converts it at its start.
services:
  db:
    image: mariadb:10.11.${VERSION}
    restart: unless-stopped
    environment: {MARIADB_DATABASE: book, MARIADB_USER: book, MARIADB_PASSWORD: "${PASSWORD}"}
    healthcheck:
      test: mariadb-admin ping
      # At this interval, regular checks reach the temporary server.
      interval: 2s
      timeout: 1m
    volumes:
      - db:/var/lib/mysql
      - ./init.sql:/docker-entrypoint-initdb.d/init.sql:ro
  web:
    image: book:${VERSION}
    init: true
    # A start before the database listens must show.
    restart: "no"
    environment: {MYSQL_PWD: "${PASSWORD}"}
    ports: ["80:8080"]
    depends_on:
      db: {condition: service_healthy}

volumes:
  db:
