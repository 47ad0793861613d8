"""Checks that the programs accept each command line of `scrapctl` and `scrapd` in the manual.

No command is carried out. `scrapctl` gets an invalid configuration, which it reads directly after its arguments.
`scrapd` gets `--help` as its last argument, so its missing arguments are not detected.
"""

import os
import re
import shlex
import subprocess
import tempfile
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

PROGRAMS = Path(os.environ["BIN_DIR"]).resolve()
PAGES = Path(os.environ["SITE"]).parent / "book/src"
# They quote earlier versions, or come from the programs themselves.
EXCLUDED = re.compile(
    r"CHANGELOG|tests/daemons/compat/|files/|docs/reference/(commands|manifests|api)/"
)
CODE = re.compile(r"^ *```(\w*)\n(.*?)^ *```|``.+?``|`([^`]+)`", re.MULTILINE | re.DOTALL)
# A program at the beginning of a command. Its arguments end at a comment, or at an operator of the shell.
COMMAND = re.compile(
    r"""(?:^|[|;&(]|\b(?:sudo|exec|do|then) | -- )\s*(?:\w+=\S+ )*(?:[\w./~]*/)?(scrap(?:ctl|d)"""
    r""" (?:'[^']*'|"[^"]*"|\$\([^)]*\)|(?! #| \d?[<>])[^|;&)\n])*)""",
    re.MULTILINE,
)
PLACEHOLDER = re.compile(r"\b[A-Z][A-Z_]*\b|…")
# What the shell replaces: variables that may be empty, and other variables and commands.
OPTIONAL, EXPANDED = re.compile(r'\$\{\w+:\+.*\}|"\$@"'), re.compile(r"\$\w+|\$\([^)]*\)")
ID = "01k2x4f7m8n9p0q1r2s3t4v5w6"
# For placeholders. The next one is tried if the program rejects a value.
VALUES = (
    "web",
    ID,
    f"{ID}.1@ada",
    "10m",
    "80",
    "viewer",
    "192.0.2.1",
    "1GiB",
    "a.org",
    "online",
    "tpm",
)
# In a sentence, a command or an option can stand without its arguments.
INCOMPLETE = re.compile("a value is required|were not provided|requires a subcommand|\\nCommands:")


def command_lines(page: str) -> Iterator[tuple[str, bool]]:
    """Return the command lines of a page, and for each one whether it must be complete."""
    for language, block, span in CODE.findall(page):
        if language == "sh":
            text = block.replace("\\\n", " ")
        elif language == "console":
            text = "\n".join(re.findall(r"^\$ (.*)", block, re.MULTILINE))
        else:
            text = " ".join(span.split())
        for line in COMMAND.findall(text):
            yield line.strip(), not span


def parse(words: list[str], home: str) -> str:
    """Return the error of a program for its arguments, or nothing if it accepts them."""
    if words[0] == "scrapd" and words[1] != "help":
        # After `--`, `--help` is no option, and the command would run.
        if "--" in words:
            return "this command line cannot be checked"
        words = [*words, "--help"]
    result = subprocess.run(
        [PROGRAMS / words[0], *words[1:]],
        cwd=home,
        env={"HOME": home, "SCRAP_CONFIG": "invalid.toml", "SCRAP_SERVER": f"unix:{home}/none"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        timeout=60,
        check=False,
    )
    accepted = result.returncode == 0 or "`invalid.toml`" in result.stderr
    return "" if accepted else result.stderr or f"exit status {result.returncode}"


def check(line: str, home: str, *, complete: bool) -> str:
    """Return why a command line is invalid with all values for its placeholders, or nothing."""
    line = EXPANDED.sub("VALUE", OPTIONAL.sub("", line))
    # `[PATH]` is an optional argument, and a single `…` stands for further ones.
    written = [re.sub(r"^\[(.*)\]$", r"\1", word) for word in shlex.split(line) if word != "…"]
    attempts = [0] * len(written)
    while True:
        words = [PLACEHOLDER.sub(VALUES[n], it) for n, it in zip(attempts, written, strict=True)]
        error = parse(words, home)
        if not complete and INCOMPLETE.search(error):
            return ""
        rejected = [
            at
            for at, word in enumerate(words)
            if word != written[at] and f"value '{word}'" in error and attempts[at] + 1 < len(VALUES)
        ]
        if not rejected:
            return error.partition("\n\n")[0]
        attempts[rejected[-1]] += 1


class Commands(unittest.TestCase):
    """The tests."""

    def setUp(self) -> None:
        """Create the folder in which the programs run, and make sure that `scrapctl` ends early."""
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.home = folder.name
        Path(self.home, "invalid.toml").write_text("=")
        assert parse(["scrapctl", "status"], self.home) == ""

    def test_command_lines_are_found(self) -> None:
        """They stand in scripts and in sentences."""
        page = "`scrapctl node\nls`, `scrapd`\n```sh\na | sudo scrapctl rm \\\n'#' >f # b\n```\n"
        assert list(command_lines(page)) == [
            ("scrapctl node ls", False),
            ("scrapctl rm  '#'", True),
        ]

    def test_wrong_command_lines_are_rejected(self) -> None:
        """The check can fail."""
        assert check("scrapctl info", self.home, complete=True)
        for line in ["scrapctl lss", "scrapctl ls --timeout 5", "scrapd init --clusterr NAME"]:
            assert check(line, self.home, complete=False), line

    def test_programs_accept_the_command_lines(self) -> None:
        """Each line is parsed once, even if several pages contain it."""
        pages = {str(file.relative_to(PAGES)): file for file in PAGES.rglob("*.md")}
        lines = {
            line: name
            for name, file in pages.items()
            if not EXCLUDED.match(name)
            for line in command_lines(file.read_text("utf-8"))
        }
        assert len(lines) > 300
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            errors = pool.map(lambda it: check(it[0], self.home, complete=it[1]), lines)
        found = zip(lines.items(), errors, strict=True)
        wrong = [f"{page}: `{line}`: {error}" for ((line, _), page), error in found if error]
        assert not wrong, "\n".join(wrong)
