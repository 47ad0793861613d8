"""A mail server on the address in the first argument: an MX on port 25, and a relay host on 587.

Writes each message to `sink/SUBJECT`, after a line with the port, the login, the DKIM result and the client.
"""

from __future__ import annotations

import email
import signal
import ssl
import sys
from pathlib import Path
from typing import Any

import dkim  # type: ignore[import-not-found]
from aiosmtpd.controller import Controller  # type: ignore[import-not-found]


class Sink:
    """Stores the messages that arrive on one port."""

    def __init__(self, port: int) -> None:
        """Remember the port."""
        self.port = port

    async def handle_DATA(self, _server: object, session: Any, envelope: Any) -> str:  # noqa: ANN401, N802
        """Store a message."""
        store(self.port, envelope.content, session.peer[0], login=bool(session.authenticated))
        return "250 stored"


def store(port: int, content: bytes, client: str, *, login: bool) -> None:
    """Verify the signature of a message, and write both in one step."""
    record = Path("dkim-record").read_bytes().strip()
    signed = dkim.verify(content, dnsfunc=lambda *_, **__: record)
    summary = f"port={port} login={'yes' if login else 'no'} dkim={'pass' if signed else 'fail'} client={client}\n"
    subject = email.message_from_bytes(content)["Subject"]
    draft = Path("sink", f".{subject}")
    draft.write_bytes(summary.encode() + content)
    draft.replace(Path("sink", subject))


def main() -> None:
    """Serve until the process is killed."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain("relay.pem", "relay.key")
    relay = {
        "require_starttls": True,
        "auth_required": True,
        "auth_callback": lambda _, user, password: (user, password) == (b"home", b"s3cret-relay"),
    }
    for port, options in ((25, {}), (587, relay)):
        Controller(
            Sink(port),
            hostname=sys.argv[1],
            port=port,
            server_hostname="mx.example.net",
            tls_context=tls,
            **options,
        ).start()
    sys.stderr.write("listening\n")
    signal.pause()


if __name__ == "__main__":
    main()
