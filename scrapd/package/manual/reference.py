"""Generates the reference of commands, manifests and the API as Markdown."""

import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# Nearly every response has these headers. docs/api.md describes them once.
COMMON_HEADERS = ("x-request-id", "retry-after", "x-scrap-")


@dataclass
class Generated:
    """A page. Its name is a path without a suffix, relative to the folder of its reference."""

    name: str
    title: str
    blocks: list[str]


def output(*command: str | Path) -> str:
    """Return what a program prints."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def prose(text: str) -> str:
    """Return a description as one line of Markdown in which `<NAME>` is not an HTML tag."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [part.replace("<", "&lt;") for part in parts[::2]]
    return "`".join(parts)


def table(head: list[str], rows: list[list[str]]) -> str:
    """Return a table without its empty columns, or nothing if it has no rows."""
    columns = [at for at in range(len(head)) if any(row[at] for row in rows)]
    lines = [head, ["---"] * len(head), *rows] if rows else []
    cells = ([line[at].replace("|", "\\|") for at in columns] for line in lines)
    return "\n".join(f"| {' | '.join(line)} |" for line in cells)


def subcommands(program: Path) -> list[list[str]]:
    """Return the words of all commands of a program, from the synopses of its manual pages."""
    with tempfile.TemporaryDirectory() as folder:
        output(program, "man", folder)
        pages = "".join(page.read_text("utf-8") for page in Path(folder).iterdir())
    names = re.findall(r"^\.SH SYNOPSIS\n\\fB(.*?)\\fR", pages, re.MULTILINE)
    return sorted(name.replace("\\-", "-").split()[1:] for name in names)


def commands(programs: Path) -> Iterator[Generated]:
    """Return a page for each program, with the help of all its commands."""
    for program in ("scrapctl", "scrapd"):
        blocks = []
        for words in subcommands(programs / program):
            summary, _, text = output(programs / program, "help", *words).partition("\n\n")
            if words:
                blocks.append(f"#{'#' * len(words)} {program} {' '.join(words)}")
                text = re.sub(r"^Global options:\n(?:(?: .*)?\n)*", "", text, flags=re.MULTILINE)
            blocks += [prose(summary), f"```text\n{text.strip()}\n```"]
        yield Generated(program, program, blocks)


@dataclass
class Types:
    """Describes the named types of a JSON schema. Links to them lead to the page `types.md`."""

    named: Json
    # Whether the keys of a named type are listed in place, instead of a link to the type.
    inline: bool

    def resolve(self, schema: Json) -> Json:
        """Return a schema without the alternative `null`, and with the content of an inline type."""
        options = [it for it in schema.get("oneOf", []) if it.get("type") != "null"]
        if len(options) == 1:
            schema = options[0] | {key: it for key, it in schema.items() if key != "oneOf"}
        target: Json = self.named.get(schema.get("$ref", "").rpartition("/")[2], {})
        if self.inline and ("properties" in target or "enum" in target):
            return target | {key: it for key, it in schema.items() if key != "$ref"}
        return schema

    def label(self, schema: Json) -> str:
        """Return the type of a value in a few words."""
        schema = self.resolve(schema)
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            return f"[{name}](types.md#{name.lower()})"
        if "const" in schema or "enum" in schema:
            return ", ".join(f"`{it}`" for it in schema.get("enum") or [schema["const"]])
        if options := schema.get("oneOf") or schema.get("anyOf"):
            return " or ".join(dict.fromkeys(map(self.label, options)))
        if "items" in schema:
            return f"list of {self.label(schema['items'])}"
        if isinstance(schema.get("additionalProperties"), dict):
            return f"map of {self.label(schema['additionalProperties'])}"
        kind = schema.get("type", "object" if "allOf" in schema else "any")
        return kind if isinstance(kind, str) else " or ".join(it for it in kind if it != "null")

    def rows(self, schema: Json, path: str = "") -> Iterator[list[str]]:
        """Return path, type, default and meaning of all keys below a value."""
        schema = self.resolve(schema)
        for part in schema.get("allOf", []):
            yield from self.rows(self.named.get(part.get("$ref", "").split("/")[-1], part), path)
        if "items" in schema:
            yield from self.rows(schema["items"], f"{path}[]")
        if isinstance(schema.get("additionalProperties"), dict):
            yield from self.rows(schema["additionalProperties"], f"{path}.NAME")
        for key, child in schema.get("properties", {}).items():
            value, name = self.resolve(child), f"{path}.{key}".lstrip(".")
            default = "required" if key in schema.get("required", []) else ""
            if value.get("default") not in (None, [], {}) and "properties" not in value:
                default = "`" + json.dumps(value["default"]).strip('"') + "`"
            yield [f"`{name}`", self.label(value), default, prose(value.get("description", ""))]
            if not value.get("deprecated"):
                yield from self.rows(value, name)

    def keys(self, schema: Json, path: str = "") -> str:
        """Return the table of the keys below a value."""
        return table(["key", "type", "default", "meaning"], list(self.rows(schema, path)))

    def page(self, title: str) -> Generated:
        """Return the page with all types that are not listed in place."""
        blocks = []
        for name, schema in self.named.items():
            if "$ref" not in self.resolve({"$ref": name}):
                continue
            blocks += [f"## {name}", prose(schema.get("description", ""))]
            blocks.append(self.keys(schema) or f"Type: {self.label(schema)}")
            blocks += [f"Example: `{example}`" for example in schema.get("examples", [])]
            for option in schema.get("oneOf", []):
                if keys := self.keys(option):
                    blocks += [f"**One form.** {prose(option.get('description', ''))}", keys]
        return Generated("types", title, blocks)


def manifests(schema: Json) -> Iterator[Generated]:
    """Return a page for each kind of manifest, with a section for each block of its `spec`."""
    types = Types(schema["$defs"], inline=True)
    for manifest in map(types.resolve, schema["oneOf"]):
        kind = manifest["properties"]["kind"]["const"]
        groups: dict[str, list[list[str]]] = {}
        for row in types.rows(manifest):
            block = re.match(r"`(spec\.\w+)(\[\])?\.", row[0])
            groups.setdefault(block[1] if block else "", []).append(row)
        blocks = [prose(manifest["description"])]
        for name, rows in groups.items():
            blocks += [name and f"## {name}", table(["key", "type", "default", "meaning"], rows)]
        yield Generated(kind.lower(), f"{kind} manifest", blocks)
    yield types.page("Types of values")


def route(types: Types, operation: Json) -> list[str]:
    """Return the description of one method of a path."""

    def content(message: Json) -> str:
        forms = message.get("content", {}).items()
        return "; ".join(f"`{form}`: {types.label(it.get('schema', {}))}" for form, it in forms)

    access = operation["x-scrap-takes"]
    roles = {"nothing": "Needs no token.", "join": "Needs an invitation."}
    role = roles.get(access["role"], f"Needs the role `{access['role']}`.")
    if access["someGrains"]:
        role += " Also accepts a token that is limited to some grains."
    inputs = [
        [
            f"`{it['name']}`",
            it["in"] + (", required" if it.get("required") else ""),
            types.label(it["schema"]),
            prose(it.get("description", "")),
        ]
        for it in operation["parameters"]
    ]
    responses = [
        [
            status,
            content(it),
            ", ".join(f"`{h}`" for h in it.get("headers", {}) if not h.startswith(COMMON_HEADERS)),
            prose(it["description"]),
        ]
        for status, it in operation["responses"].items()
        if status != "default"
    ]
    body = content(operation.get("requestBody", {}))
    return [
        prose(f"{operation['summary']} {operation.get('description', '')}"),
        role,
        table(["parameter", "in", "type", "meaning"], inputs),
        body and f"Request body: {body}",
        table(["status", "body", "headers", "meaning"], responses),
    ]


def api(document: Json) -> Iterator[Generated]:
    """Return a page for each tag of the OpenAPI document, and one with the types of the bodies."""
    types = Types(document["components"]["schemas"], inline=False)
    tags: dict[str, list[str]] = {}
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            blocks = tags.setdefault(operation["tags"][0], [])
            blocks += [f"## `{method.upper()} {path}`", *route(types, operation)]
    for tag, blocks in sorted(tags.items()):
        yield Generated(tag, f"API: {tag}", blocks)
    yield types.page("API: types")
