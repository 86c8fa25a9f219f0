#!/usr/bin/env python3
"""Generates the parts of the manual that are not written by hand.

    scripts/manual.py flags [--write]    checks that docs/reference/flags has the current --help of rusdctl and rusdutl
    scripts/manual.py site               builds target/site/book with mdBook, and checks the links of the result

The programs are those beside $RUSD_BIN, or the debug build.

The site's contents are the README's table "Documentation" and the table of docs/dev/README.md. It has the repository's
layout, and the files that pages link to. So the same relative links work in both.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
SITE = ROOT / "target/site"
INTERNALS = ROOT / "docs/dev/README.md"
# These have no arguments to describe.
TRIVIAL = {"help", "man", "version"}
ENTRY = re.compile(r"^ {2,6}(\S.*?)(?: {2,}|\n {8,}|$)(.*(?:\n+ {8,}.*)*)", re.MULTILINE)

# A flag, argument or command, and its description.
Entry = tuple[str, str]


def entries(block: str) -> list[Entry]:
    r"""Reads both of clap's layouts.

    >>> entries("Options:\n  -a, --all  Everything\n      --to <N>\n          The\n          end")
    [('-a, --all', 'Everything'), ('--to <N>', 'The end')]
    """
    return [(name, " ".join(text.split())) for name, text in ENTRY.findall(block)]


def paragraphs(programs: Path, command: list[str], inherited: set[Entry]) -> Iterator[str]:
    """Describes a command and its subcommands, without the flags that a parent has."""
    # The programs wrap their help to a terminal on any standard stream, or else to COLUMNS.
    text = subprocess.check_output(
        [programs / command[0], *command[1:], "--help"],
        input="", stderr=subprocess.STDOUT, text=True, env={"COLUMNS": "1000"},
    )
    yield f"{'#' * len(command)} {' '.join(command)}"
    children = []
    for block in re.split(r"\n\n(?=\S)", text.strip()):
        if block.startswith("Commands:"):
            children = [name for name, _ in entries(block) if name not in TRIVIAL]
        elif block.startswith("Usage:"):
            yield f"```text\n{block.removeprefix('Usage: ')}\n```"
        elif re.match(r"[\w ]+:\n +[-<\[]", block):
            own = [entry for entry in entries(block) if entry not in inherited]
            inherited = inherited | set(own)
            if own:
                yield "\n".join(f"- `{name}`: {meaning}".rstrip(": ") for name, meaning in own)
        else:
            yield f"```text\n{block}\n```" if "\n  " in block else block
    for child in children:
        yield from paragraphs(programs, [*command, child], inherited)


def flags(*, write: bool) -> None:
    programs = Path(os.environ.get("RUSD_BIN", ROOT / "target/debug/rusd")).absolute().parent
    for tool in ("rusdctl", "rusdutl"):
        if not (programs / tool).is_file():
            sys.exit(f"{programs / tool} is missing: run cargo build, or set RUSD_BIN")
        page = ROOT / "docs/reference/flags" / f"{tool}.md"
        note = "<!-- Generated from --help by scripts/manual.py. -->\n"
        text = "\n\n".join([*paragraphs(programs, [tool], set()), note])
        if write:
            page.write_text(text, encoding="utf-8")
        elif not page.is_file() or page.read_text(encoding="utf-8") != text:
            sys.exit(f"{page} is stale: run scripts/manual.py flags --write")


def links(page: Path, text: str) -> list[tuple[str, Path]]:
    """The label and the file of each link to another file of the repository."""
    found = re.findall(r"\[([^\]]*)\]\(([^)#:]+)[)#]", text)
    return [(label, (page.parent / target).resolve()) for label, target in found]


def summary() -> str:
    readme = ROOT / "README.md"
    table = readme.read_text(encoding="utf-8").partition("\n## Documentation\n")[2]
    lines = ["[Overview](README.md)"]
    for part, cell in re.findall(r"^\| (.+?) \| (\[.*)", table, re.MULTILINE):
        lines.append(f"\n# {part}\n")
        for label, page in links(readme, cell):
            lines.append(f"- [{label}]({page.relative_to(ROOT)})")
            if page == INTERNALS:
                children = links(page, page.read_text(encoding="utf-8"))
                lines += [f"  - [{name}]({child.relative_to(ROOT)})" for name, child in children]
    return "\n".join([*lines, ""])


def stage() -> None:
    contents = summary()
    pages = {page for _, page in links(ROOT / "SUMMARY.md", contents)}
    for page in sorted(pages):
        if not page.is_file():
            sys.exit(f"{page} is in the contents, but does not exist: correct README.md or docs/dev/README.md")
    for page in sorted(set(ROOT.glob("docs/**/*.md")) - pages):
        sys.exit(f"{page} is not in the contents: add it to the table in README.md or docs/dev/README.md")
    linked = {file for page in pages for _, file in links(page, page.read_text(encoding="utf-8"))}
    shutil.rmtree(SITE, ignore_errors=True)
    for file in filter(Path.is_file, pages | linked):
        copy = SITE / "src" / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
    (SITE / "src/SUMMARY.md").write_text(contents, encoding="utf-8")
    shutil.copy(ROOT / "docs/book.toml", SITE)


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.targets: set[str] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.ids.update(value for name, value in attrs if value and name == "id")
        self.targets.update(value for name, value in attrs if value and name in ("href", "src") and tag != "base")


def broken_links(book: Path) -> list[str]:
    pages = {path.resolve(): Page(path) for path in book.rglob("*.html")}
    broken = []
    for path, page in pages.items():
        for target in page.targets:
            url = urlsplit(target)
            file = (path.parent / unquote(url.path)).resolve() if url.path else path
            lacks_anchor = url.fragment and file in pages and unquote(url.fragment) not in pages[file].ids
            if not url.scheme and (not file.is_file() or lacks_anchor):
                broken.append(f"{path}: {target} leads nowhere")
    return sorted(broken)


def site() -> None:
    if not shutil.which("mdbook"):
        sys.exit("mdbook is not on the PATH: install mdBook 0.5, or run .ci/run site")
    stage()
    subprocess.run(["mdbook", "build", SITE], check=True)
    sys.exit("\n".join(broken_links(SITE / "book")) or 0)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["flags"]:
            flags(write=False)
        case ["flags", "--write"]:
            flags(write=True)
        case ["site"]:
            site()
        case _:
            sys.exit(__doc__)
