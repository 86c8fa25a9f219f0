#!/usr/bin/env python3
"""Builds the manual into target/site/book with mdBook, and checks the links of the result.

The contents are the README's table "Documentation" and the table of docs/dev/README.md. The site has the repository's
layout, and the files that pages link to. So the same relative links work in both.
"""

import re
import shutil
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[2]
SITE = ROOT / "target/site"
INTERNALS = ROOT / "docs/dev/README.md"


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


def main() -> None:
    if sys.argv[1:]:
        sys.exit(__doc__)
    if not shutil.which("mdbook"):
        sys.exit("mdbook is not on the PATH: install mdBook 0.5, or run .ci/run site")
    stage()
    subprocess.run(["mdbook", "build", SITE], check=True)
    sys.exit("\n".join(broken_links(SITE / "book")) or 0)


if __name__ == "__main__":
    main()
