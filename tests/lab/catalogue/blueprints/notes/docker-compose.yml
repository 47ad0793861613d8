services:
  web:
    image: serversideup/php:8.2-cli
    command: php -S 0.0.0.0:8080 /srv/index.php
    # On zfs-fuse, only files of root can be restored.
    user: root
    init: true
    restart: unless-stopped
    environment:
      TITLE: ${TITLE}
    volumes:
      - ../files/index.php:/srv/index.php:ro
      - notes:/data

volumes:
  notes:
