"""Makes the accounts of a service equal to a list of users, which it reads as JSON from stdin.

Keeps a hash while it matches the password. Generates the password of a new user that has none.
Never prints a password.
"""

from __future__ import annotations

import grp
import hashlib
import hmac
import importlib
import json
import os
import pwd
import re
import secrets
import stringprep
import sys
import unicodedata
import urllib.parse
from pathlib import Path
from typing import Any

#: bcrypt ignores the rest of a longer password.
PASSWORD_BYTES = 72
#: Clients of calendars send the password with every request, so each request pays this cost.
BCRYPT_COST = 10
SCRAM_ITERATIONS = 10000


def write(path: Path, text: str, mode: int, user: int, group: int) -> None:
    """Replace a file in one step."""
    draft = path.with_name(f".{path.name}.new")
    draft.unlink(missing_ok=True)
    with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(text.encode())
        os.fchown(file.fileno(), user, group)
        os.fchmod(file.fileno(), mode)
    draft.replace(path)


class BcryptFile:
    """A file with lines `name:hash`, for Radicale and Dovecot."""

    def __init__(self, path: Path, group: str) -> None:
        """Select the file, and the group that can read it."""
        self.path = path
        self.group = grp.getgrnam(group).gr_gid
        self.bcrypt = importlib.import_module("bcrypt")

    def load(self) -> dict[str, str]:
        """Return the hash of each user."""
        lines = self.path.read_text().splitlines() if self.path.exists() else []
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def matches(self, record: str, password: str) -> bool:
        """Return whether a hash belongs to a password."""
        return record.startswith("$2") and self.bcrypt.checkpw(password.encode(), record.encode())

    def create(self, password: str) -> str:
        """Return a hash with a new salt."""
        return str(self.bcrypt.hashpw(password.encode(), self.bcrypt.gensalt(BCRYPT_COST)).decode())

    def store(self, records: dict[str, str]) -> None:
        """Replace all accounts."""
        text = "".join(f"{name}:{record}\n" for name, record in sorted(records.items()))
        write(self.path, text, 0o640, 0, self.group)


class ProsodyDirectory:
    """The accounts of one domain in the storage of Prosody, with keys for SCRAM-SHA-1 (RFC 5802).

    `prosodyctl` cannot compare a password, and takes a new one as an argument that other users see.
    """

    def __init__(self, path: Path, user: str) -> None:
        """Select the domain, which is the last part of the path, and the owner of the files."""
        self.path = path.with_name(self.encode(path.name)) / "accounts"
        self.owner = pwd.getpwnam(user)

    @staticmethod
    def encode(name: str) -> str:
        """Return the file name for a domain or a user."""
        return "".join(
            chr(byte) if bytes([byte]).isalnum() else f"%{byte:02x}" for byte in name.encode()
        )

    @staticmethod
    def key(password: str, salt: str, iterations: int, purpose: bytes) -> bytes:
        """Derive a key from a password, after the mappings of SASLprep (RFC 4013)."""
        kept = (char for char in password if not stringprep.in_table_b1(char))
        mapped = "".join(" " if stringprep.in_table_c12(char) else char for char in kept)
        prepared = unicodedata.normalize("NFKC", mapped).encode()
        salted = hashlib.pbkdf2_hmac("sha1", prepared, salt.encode(), iterations)
        return hmac.digest(salted, purpose, "sha1")

    def load(self) -> dict[str, str]:
        """Return the text of each account."""
        return {
            urllib.parse.unquote(file.stem): file.read_text() for file in self.path.glob("*.dat")
        }

    def matches(self, record: str, password: str) -> bool:
        """Return whether an account has a password."""
        fields = dict(re.findall(r'\["(\w+)"\] = "?([^";]*)', record))
        if not {"salt", "iteration_count", "server_key"} <= fields.keys():
            return False
        key = self.key(password, fields["salt"], int(fields["iteration_count"]), b"Server Key")
        return bool(key.hex() == fields["server_key"])

    def create(self, password: str) -> str:
        """Return an account with a new salt."""
        salt = secrets.token_hex(16)
        client = self.key(password, salt, SCRAM_ITERATIONS, b"Client Key")
        fields = {
            "iteration_count": SCRAM_ITERATIONS,
            "salt": salt,
            "server_key": self.key(password, salt, SCRAM_ITERATIONS, b"Server Key").hex(),
            "stored_key": hashlib.sha1(client).hexdigest(),  # noqa: S324
        }
        lines = "".join(f'\t["{name}"] = {json.dumps(value)};\n' for name, value in fields.items())
        return f"return {{\n{lines}}};\n"

    def store(self, records: dict[str, str]) -> None:
        """Replace all accounts. Contacts and messages of removed accounts stay."""
        owner = (self.owner.pw_uid, self.owner.pw_gid)
        for folder in (self.path.parent, self.path):
            folder.mkdir(mode=0o750, exist_ok=True)
            os.chown(folder, *owner)
        present = self.load()
        for name, record in records.items():
            if record != present.get(name):
                write(self.path / f"{self.encode(name)}.dat", record, 0o640, *owner)
        for name in present.keys() - records.keys():
            (self.path / f"{self.encode(name)}.dat").unlink()


def read_passwords(users: list[dict[str, Any]]) -> dict[str, str | None]:
    """Return the password of each user, or exit if the list is invalid."""
    passwords: dict[str, str | None] = {}
    for user in users:
        name, password = user["name"], user.get("password")
        if name in passwords:
            sys.exit(f"error: the user {name} is listed twice\n  hint: remove one of the entries")
        if password is not None and not (
            isinstance(password, str)
            and 0 < len(password.encode()) <= PASSWORD_BYTES
            and not re.search(r"[\x00-\x1f]", password)
        ):
            sys.exit(
                f"error: the password of {name} is not one line of 1 to {PASSWORD_BYTES} bytes\n"
                "  hint: write it in quotation marks, or omit it to get a generated one"
            )
        passwords[name] = password
    return passwords


def generate(file: Path, *, check: bool) -> str:
    """Return a new password, and store it in a file that only root can read."""
    password = secrets.token_urlsafe(18)
    if not check:
        file.parent.mkdir(mode=0o700, exist_ok=True)
        write(file, f"{password}\n", 0o600, 0, 0)
    return password


def main() -> None:
    """Change the accounts, and print a line for each change and each generated password."""
    request = json.load(sys.stdin)
    check, generated = request["check"], Path(request["generated"])
    kind = ProsodyDirectory if request["format"] == "prosody" else BcryptFile
    accounts = kind(Path(request["path"]), request["group"])
    passwords = read_passwords(request["users"])
    present = accounts.load()
    wanted = {}
    report = [f"changed: remove {name}" for name in sorted(present.keys() - passwords.keys())]
    for name, password in passwords.items():
        if name in present and (password is None or accounts.matches(present[name], password)):
            wanted[name] = present[name]
            continue
        wanted[name] = accounts.create(password or generate(generated / name, check=check))
        report.append(f"changed: {'set the password of' if name in present else 'add'} {name}")
    if wanted != present and not check:
        accounts.store(wanted)
    for file in sorted(generated.glob("[!.]*")):
        if file.name in passwords and passwords[file.name] is None:
            report.append(f"Password of {file.name}: scrapctl exec GRAIN -- cat {file}")
        elif not check:
            file.unlink()
    sys.stdout.write("".join(f"{line}\n" for line in report))


if __name__ == "__main__":
    main()
