"""Serves the directory `www` over HTTPS, at the address in the first argument."""

import functools
import ssl
import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.crt", "server.key")
SimpleHTTPRequestHandler.protocol_version = "HTTP/1.1"
handler = functools.partial(SimpleHTTPRequestHandler, directory="www")
server = ThreadingHTTPServer((sys.argv[1], 443), handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
