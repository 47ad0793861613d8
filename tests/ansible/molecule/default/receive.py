"""Runs a command, and prints the path and the token of each POST that arrives meanwhile.

Usage: receive.py PORT COMMAND...
"""

import subprocess
import sys
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer


class Receiver(BaseHTTPRequestHandler):
    """Accepts every message."""

    def do_POST(self) -> None:
        """Print the request, and accept it."""
        self.rfile.read(int(self.headers["Content-Length"]))
        sys.stdout.write(f"{self.path} {self.headers['Authorization']}\n")
        self.send_response(HTTPStatus.NO_CONTENT)
        self.end_headers()


server = HTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver)
threading.Thread(target=server.serve_forever, daemon=True).start()
sys.exit(subprocess.run(sys.argv[2:], stdout=sys.stderr, check=False).returncode)
