# One service: nginx without root serves the folder `html`. `scrapctl apply -f compose.yaml` makes the grain `site`.
services:
  web:
    image: nginxinc/nginx-unprivileged:stable
    restart: unless-stopped
    cap_drop: [ALL]
    ports:
      - "80:8080"
    volumes:
      - ./html:/usr/share/nginx/html:ro
