# A one-shot migration runs before the application. `scrapctl apply -f compose.yaml` makes the grain `notes` of it.
services:
  migrate:
    image: busybox:1.37
    command: sh -c 'mkdir -p /srv/cgi-bin && cp /save /srv/cgi-bin/ && echo "$$GREETING" >/srv/index.html'
    environment:
      GREETING: ${GREETING:?write it into .env}
    volumes:
      - pages:/srv
      - ./save:/save:ro
  web:
    image: busybox:1.37
    command: httpd -f -v -p 8080 -h /srv
    init: true
    restart: unless-stopped
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://web:8080/"]
      interval: 10s
    ports:
      - "80:8080"
    volumes:
      - pages:/srv

volumes:
  pages:
