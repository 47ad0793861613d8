# Files of the image, volumes, binds, tmpfs, secrets and configs.
services:
  image:
    image: probe:1
    command: [files, image]
    volumes: [out:/out]
  mounts:
    image: probe:1
    command: [files, mounts]
    volumes:
      - out:/out
      - filled:/data
      - inner:/data/sub/inner
      - fresh:/new/directory
      - fresh:/fresh:ro
      - {type: volume, source: bare, target: /home/app, volume: {nocopy: true}}
      - /emptied
      - ./html:/srv/replaced
      - ./html:/html:ro
      - ./site:/site:ro
      - /site/cache
      - ./absent:/absent
      - ./setting.conf:/etc/setting:ro
      - ./state.db:/state.db
      - {type: tmpfs, target: /long, tmpfs: {size: 2097152, mode: 0o750}}
    tmpfs:
      - /plain
      - /srv/renamed
      - /options:size=1m,mode=700,uid=1000,gid=1001,exec
    secrets: [password, {source: password, target: other}]
    configs: [setting, {source: inline, target: /etc/inline.conf}]
  user:
    image: probe:full
    healthcheck: {disable: true}
    command: [files, user]
    volumes: [out:/out, "./setting.conf:/etc/setting:ro"]
    # This link leads to the parent of the secrets.
    tmpfs: [/var/run]
    secrets: [password]
  borrower:
    image: probe:1
    command: [files, borrower]
    volumes_from: [user]

volumes: {out: {}, filled: {}, inner: {}, fresh: {}, bare: {}}
secrets:
  password: {file: password.txt}
configs:
  setting: {file: setting.conf}
  inline: {content: "of the compose file"}
