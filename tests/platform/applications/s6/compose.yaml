# One container in which s6 supervises a web server, with the user of PUID and PGID.
services:
  app:
    image: book:${VERSION}
    restart: unless-stopped
    environment: {PUID: 1234, PGID: 2345}
    ports: ["80:80"]
    volumes: [config:/config]

volumes:
  config:
