services:
  web:
    image: echo
    env_file: ../other/.env
