#!/usr/bin/env python3
"""Checks that docs/flags has the current --help of rusdctl and rusdutl.

    scripts/tool-reference.py [--write]

The programs are those beside $RUSD_BIN, or the debug build.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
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


def main(args: list[str]) -> None:
    if args not in ([], ["--write"]):
        sys.exit(__doc__)
    programs = Path(os.environ.get("RUSD_BIN", ROOT / "target/debug/rusd")).absolute().parent
    for tool in ("rusdctl", "rusdutl"):
        if not (programs / tool).is_file():
            sys.exit(f"{programs / tool} is missing: run cargo build, or set RUSD_BIN")
        page = ROOT / "docs/flags" / f"{tool}.md"
        note = "<!-- Generated from --help by scripts/tool-reference.py. -->\n"
        text = "\n\n".join([*paragraphs(programs, [tool], set()), note])
        if args:
            page.write_text(text, encoding="utf-8")
        elif not page.is_file() or page.read_text(encoding="utf-8") != text:
            sys.exit(f"{page} is stale: run scripts/tool-reference.py --write")


if __name__ == "__main__":
    main(sys.argv[1:])
