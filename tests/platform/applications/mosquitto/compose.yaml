# Mosquitto and a web service, both under tini. The health check and the anonymous volumes come from the image.
services:
  broker:
    image: mosquitto:2.0.${VERSION}
    restart: unless-stopped
    ports: ["1883:1883"]
    secrets: [password]
    # The directory is hidden, because `images/build` reads all other entries of a recipe as files.
    volumes: [./.config:/mosquitto/config:ro]
  web:
    image: book:${VERSION}
    restart: unless-stopped
    ports: ["80:8080"]
    secrets: [password]
    depends_on:
      broker: {condition: service_healthy}

secrets:
  password: {environment: PASSWORD}
