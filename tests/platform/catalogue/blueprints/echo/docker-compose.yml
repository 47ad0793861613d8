services:
  web:
    image: echo
    environment:
      PASSWORD: ${ECHO_PASSWORD}
      URL: http://${ECHO_HOST}/start
    volumes:
      - ../files/echo.conf:/etc/echo.conf:ro
      - ../files/data:/data
