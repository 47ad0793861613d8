"""Checks the links in the built site, and the references to the manual that programs print."""

import os
import re
import unittest
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[2]
SITE = Path(os.environ["SITE"])
# Such as `docs/lease.md#presets`, or `"Run as a service" in /usr/share/doc/scrap/docs/install.md`.
REFERENCE = re.compile(r'(?:"([A-Z][\w ]+)\\?" in \S*?)?\b(docs/[\w/-]+\.md)(#[\w-]+)?')
NOT_PRINTED = {".demo", ".git", "node_modules", "target", "tests", "tests.rs"}


class Page(HTMLParser):
    """The anchors of a page, its links, and the files that a browser loads with it."""

    def __init__(self, html: str) -> None:
        """Parse a page."""
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[tuple[str, str]] = []
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Record the attributes of an element."""
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src"):
                self.links.append((tag, value))


def broken_links(files: dict[str, Page]) -> Iterator[str]:
    """Return the links without a target, and the files that would be loaded from another host."""
    for path, page in files.items():
        for tag, link in page.links:
            url = urlsplit(link)
            target = os.path.normpath(Path(path).parent / unquote(url.path)) if url.path else path
            if url.scheme or url.netloc:
                if tag != "a":
                    yield f"{path}: loads {link} from another host"
            elif target not in files:
                yield f"{path}: {link} does not exist"
            elif url.fragment and unquote(url.fragment) not in files[target].anchors:
                yield f"{path}: the anchor of {link} does not exist"


def references(text: str) -> list[str]:
    """Return the pages of the manual that a text names, with their anchors."""
    return [
        page + (f"#{heading.lower().replace(' ', '-')}" if heading else anchor)
        for heading, page, anchor in REFERENCE.findall(text)
    ]


def sources() -> Iterator[Path]:
    """Return the files of the product, which can print a reference."""
    for folder, folders, names in os.walk(ROOT):
        folders[:] = set(folders) - NOT_PRINTED
        yield from (Path(folder, it) for it in set(names) - NOT_PRINTED if not it.endswith(".md"))


class Links(unittest.TestCase):
    """The tests. They share the parsed site."""

    maxDiff = None
    site: dict[str, Page]

    @classmethod
    def setUpClass(cls) -> None:
        """Parse the site. The page for status 404 has links from the root of a server."""
        cls.site = {
            str(file.relative_to(SITE)): Page(file.read_text("utf-8") if is_page else "")
            for file in SITE.rglob("*.*")
            for is_page in [file.suffix == ".html" and file.name != "404.html"]
        }

    def assert_in_site(self, targets: dict[str, str]) -> None:
        """Fail if a page or an anchor is missing. The values name the sources of the references."""
        missing = []
        for target, source in targets.items():
            path, _, anchor = target.partition("#")
            page = self.site.get(path.removesuffix(".md") + ".html")
            if page is None or (anchor and anchor not in page.anchors):
                missing.append(f"{source}: {target} is not in the site")
        assert targets
        assert not missing, "\n".join(missing)

    def test_every_link_has_a_target(self) -> None:
        """Also the anchors exist, and the site needs no other host."""
        for html, count in [
            ('<a id="x" href="../d/a.html#x"><a href="#x"><a href="https://example.org">', 0),
            ('<a href="b.html"><a href="a.html#x"><img src="https://example.org/a.png">', 3),
        ]:
            assert len(list(broken_links({"d/a.html": Page(html)}))) == count, html
        assert self.site["docs/README.html"].links
        broken = list(broken_links(self.site))
        assert not broken, "\n".join(broken)

    def test_contents_list_every_page(self) -> None:
        """docs/README.md lists the pages, and decisions/README.md the decisions."""
        listed = re.findall(
            r"^\| \[.+?\]\((.+?)\)", (ROOT / "docs/README.md").read_text(), re.MULTILINE
        )
        pages = {str(it.relative_to(ROOT / "docs")) for it in ROOT.glob("docs/**/*.md")}
        missing = {it for it in pages - {"README.md", *listed} if not it.startswith("decisions/")}
        assert not missing, f"add these pages to docs/README.md: {missing}"
        self.assert_in_site({f"docs/{page}": "docs" for page in pages})

    def test_references_of_the_sources_exist(self) -> None:
        """Messages, scripts and examples name pages and their sections."""
        sample = r"see docs/a.md#b-c. Or \"Run it\" in $PREFIX/docs/d/e.md, and docs/f.md."
        assert references(sample) == ["docs/a.md#b-c", "docs/d/e.md#run-it", "docs/f.md"]
        texts = ((file, file.read_text("utf-8", "replace")) for file in sources() if file.is_file())
        self.assert_in_site(
            {it: str(file) for file, text in texts if "docs/" in text for it in references(text)}
        )

    def test_references_of_releases_exist(self) -> None:
        """Installed programs cannot be changed, so their pages and sections must stay."""
        released = Path(__file__).with_name("released.txt")
        self.assert_in_site(dict.fromkeys(references(released.read_text()), str(released)))
