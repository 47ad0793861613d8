#!/usr/bin/env python3
"""build.py PROGRAMS FOLDER: builds the manual as a site in FOLDER/site.

docs/README.md is the table of contents: `##` begins a part, `###` a group, and a row of a table names a page. Pages
keep their paths in the repository, so their links work unchanged. Other files that they link to become pages, too. The
programs in the directory PROGRAMS print the reference of the commands.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import reference

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CONTENTS = "docs/README.md"
# Finds code, which stays as it is, or the path of a relative link.
LINK = re.compile(r"(`+).+?\1|(?<=\]\()(?P<path>[^)#:\s]+)(?=[)#])", re.DOTALL)
# Files that browsers show by themselves. Others would be downloaded, so they get a page.
SHOWN = (".json", ".png", ".svg")


@dataclass
class Entry:
    """An entry of the sidebar. A part has no path, and a group gets it last."""

    title: str
    path: str = ""
    children: list["Entry"] = field(default_factory=list)
    description: str = ""

    def walk(self, depth: int = 0) -> Iterator[tuple[int, "Entry"]]:
        """Return all entries below this one, each with its depth."""
        for child in self.children:
            yield depth, child
            yield from child.walk(depth + 1)


def resolve(page: str, link: str) -> str:
    """Return the path in the repository to which a link of a page leads."""
    path = os.path.normpath(Path(page).parent / link)
    if path.startswith("..") or not (ROOT / path).exists():
        sys.exit(f"error: {page}: the target of the link `{link}` does not exist")
    return path


def page_of(path: str) -> str:
    """Return the path in the site for a path in the repository."""
    if path.endswith((".md", *SHOWN)):
        return path
    return f"{path}/README.md" if (ROOT / path / "README.md").exists() else f"files/{path}.md"


def read_contents() -> list[Entry]:
    """Return the parts of the manual."""
    parts: list[Entry] = []
    group = Entry("")
    for line in (ROOT / CONTENTS).read_text("utf-8").splitlines():
        if line.startswith("## "):
            parts.append(group := Entry(line[3:]))
        elif line.startswith("### "):
            parts[-1].children.append(group := Entry(line[4:]))
        elif row := re.match(r"\| \[(.+?)\]\((.+?)\) \| (.*) \|", line):
            group.children.append(Entry(row[1], resolve(CONTENTS, row[2]), description=row[3]))
    return parts


def listing(path: str) -> str:
    """Return a page that shows a file, or all files of a folder."""
    source, blocks = ROOT / path, [f"# {path}"]
    for file in sorted(source.rglob("*")) if source.is_dir() else [source]:
        if file.is_file():
            if file != source:
                blocks.append(f"## {file.relative_to(source)}")
            text = file.read_text("utf-8", "replace").rstrip()
            blocks.append(f"````{file.suffix[1:] or 'text'}\n{text}\n````")
    return "\n\n".join(blocks)


def write(file: Path, content: bytes) -> None:
    """Write a file, and create its folder."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def copy_page(path: str, pages: Path) -> list[str]:
    """Write the page for a path of the repository, and return the paths that it links to."""
    linked, page = [], page_of(path)

    def follow(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        linked.append(resolve(page, match["path"]))
        return os.path.relpath(page_of(linked[-1]), Path(page).parent)

    if path.endswith(SHOWN):
        write(pages / page, (ROOT / path).read_bytes())
    elif page.startswith("files/"):
        write(pages / page, listing(path).encode())
    else:
        write(pages / page, LINK.sub(follow, (ROOT / page).read_text("utf-8")).encode())
    return linked


def collect(book: Entry, pages: Path) -> None:
    """Copy the pages of the book and all that they link to, and add the latter to the sidebar."""
    listed = {entry.path: entry for _, entry in book.walk() if entry.path}
    # A README adopts the pages below its folder, unless it introduces the whole manual.
    parents = {Path(it).parent: listed[it] for it in listed if it.endswith("/README.md")}
    del parents[Path(CONTENTS).parent]
    done: set[str] = set()
    pending = set(listed)
    while pending:
        done.add(path := pending.pop())
        pending |= set(copy_page(path, pages)) - done
    others = Entry("Other files")
    for page in sorted(set(map(page_of, done)) - set(map(page_of, listed))):
        if page.endswith(".md"):
            title = (pages / page).read_text("utf-8").partition("\n")[0].lstrip("# ")
            parent = next((parents[it] for it in Path(page).parents if it in parents), others)
            parent.children.append(Entry(title, page))
    book.children[-1].children.append(others)


def add_reference(book: Entry, pages: Path, programs: Path) -> None:
    """Write each generated reference below the page that introduces it."""
    schema, openapi = (
        json.loads((ROOT / "schema" / name).read_bytes())
        for name in ("manifest.schema.json", "openapi.json")
    )
    entries = {entry.path: entry for _, entry in book.walk()}
    for parent, generated in {
        "docs/reference/commands.md": reference.commands(programs),
        "docs/manifests.md": reference.manifests(schema),
        "docs/api.md": reference.api(openapi),
    }.items():
        links = []
        for page in generated:
            path = f"docs/reference/{Path(parent).stem}/{page.name}.md"
            write(pages / path, "\n\n".join([f"# {page.title}", *page.blocks]).encode())
            entries[parent].children.append(Entry(page.title, path))
            links.append(f"[{page.title}]({os.path.relpath(path, Path(parent).parent)})")
        title, _, text = (pages / parent).read_text("utf-8").partition("\n")
        write(pages / parent, f"{title}\n\n**Reference:** {' · '.join(links)}\n{text}".encode())


def add_groups(book: Entry, pages: Path) -> None:
    """Give each group a page that lists its pages, so that its title in the sidebar is a link."""
    for depth, group in book.walk():
        if depth > 0 and not group.path:
            group.path = f"groups/{'-'.join(group.title.lower().split())}.md"
            rows = [
                [f"[{it.title}](../{page_of(it.path)})", it.description] for it in group.children
            ]
            text = f"# {group.title}\n\n{reference.table(['page', 'contents'], rows)}"
            write(pages / group.path, text.encode())


def summary(book: Entry) -> str:
    """Return the table of contents in the format of mdBook."""
    lines = []
    for depth, entry in book.walk():
        link = f"[{entry.title}]({page_of(entry.path)})"
        if depth > 0:
            lines.append(f"{'  ' * (depth - 1)}- {link}")
        else:
            lines.append(f"\n{link}" if entry.path else f"\n# {entry.title}\n")
    return "\n".join(["# Summary", *lines, ""])


def build(programs: Path, folder: Path) -> None:
    """Collect the pages in `folder/book`, and let mdBook write `folder/site`."""
    work = folder / "book"
    shutil.rmtree(work, ignore_errors=True)
    first = [Entry("Introduction", "README.md"), Entry("All pages", CONTENTS)]
    book = Entry("", children=first + read_contents())
    collect(book, work / "src")
    add_reference(book, work / "src", programs)
    add_groups(book, work / "src")
    write(work / "src/SUMMARY.md", summary(book).encode())
    for name in ("book.toml", "manual.css"):
        shutil.copy(HERE / name, work)
    mdbook = subprocess.run(
        [ROOT / "target/mdbook/bin/mdbook", "build", work, "--dest-dir", folder / "site"],
        env=os.environ | {"MDBOOK_LOG": "warn,mdbook_html::html_handlebars::search=error"},
        stderr=subprocess.PIPE,
        encoding="utf-8",
        check=False,
    )
    # A warning means that a page is damaged, for example by a placeholder that counts as an HTML tag.
    if mdbook.returncode or mdbook.stderr:
        sys.exit(f"error: mdBook cannot build the pages in {work}:\n{mdbook.stderr}")


if __name__ == "__main__":
    match sys.argv[1:]:
        case [programs_argument, folder_argument]:
            build(Path(programs_argument).resolve(), Path(folder_argument).resolve())
        case _:
            sys.exit(__doc__)
