# PHP-FPM behind nginx, which serves the static files from the same volume.
services:
  app:
    image: book:${VERSION}
    restart: unless-stopped
    volumes: [html:/var/www/html]
  web:
    image: nginx:stable
    restart: unless-stopped
    depends_on: [app]
    healthcheck: {test: "wget -qO /dev/null http://127.0.0.1/cgi-bin/book", interval: 5s, timeout: 1m}
    ports: ["80:80"]
    volumes:
      - html:/var/www/html:ro
      - ./nginx.conf:/etc/nginx/nginx.conf:ro

volumes:
  html:
