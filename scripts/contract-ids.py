#!/usr/bin/env python3
"""Fails if a row of tests/contract-ids.tsv that rusd implements has no test.

    scripts/contract-ids.py [ID...]    with IDs, it prints the tests of those rows instead

A test names a row in its name: in Rust as `fn kv_r03_...` or in the name or a comment line of a golden script, in Go as
`TestX_KVR03` or in the title of a case (`## KV-R03 ...`) or of a table's row (`"F-01 version"`).
"""

import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
ROWS = ROOT / "tests/contract-ids.tsv"
SKIP = {"target", "vendor", "node_modules", ".git"}

DASHED = re.compile(r"\b[A-Z]{1,2}-[A-Z]?\d\d\b")
SNAKE = re.compile(r"(?:^|_)([a-z]{1,2})_([a-z]?\d\d)(?=_|$)")

# The ID of a row, the name of a test, and its file.
type Mention = tuple[str, str, Path]


class Row:
    def __init__(self, line: str) -> None:
        fields = line.split("\t")
        if len(fields) not in (2, 3) or not all(fields):
            sys.exit(f"{ROWS.name}: a row is an id, a sentence and perhaps a reason: {line!r}")
        self.ident, self.sentence = fields[:2]
        self.left_out = fields[2] if len(fields) == 3 else None
        self.section = re.sub(r"-?\d+$", "", self.ident)
        self.tests: set[tuple[str, str]] = set()


def files(*suffixes: str) -> Iterator[Path]:
    for directory, children, names in ROOT.walk():
        children[:] = set(children) - SKIP
        yield from (path for name in names if (path := directory / name).suffix in suffixes and path.is_file())


def in_rust() -> Iterator[Mention]:
    for path in files(".rs"):
        for name in re.findall(r"\bfn\s+(\w+)", path.read_text(errors="replace")):
            for kind, number in SNAKE.findall(name):
                yield f"{kind}-{number}".upper(), name, path


def in_scripts() -> Iterator[Mention]:
    for path in files("", ".txt", ".script"):
        if "scripts" not in path.parts and "cases" not in path.parts:
            continue
        for kind, number in SNAKE.findall(path.stem):
            yield f"{kind}-{number}".upper(), path.name, path
        for line in path.read_text(errors="replace").splitlines():
            if line.startswith("#"):
                for ident in DASHED.findall(line):
                    yield ident, path.name, path


def in_go(known: Iterable[str]) -> Iterator[Mention]:
    plain = {ident.replace("-", ""): ident for ident in known}
    for path in files(".go"):
        if not path.name.endswith("_test.go"):
            continue
        text = path.read_text()
        for name in re.findall(r"\bfunc (Test\w+)", text):
            for part in name.split("_")[1:]:
                if part in plain:
                    yield plain[part], name, path
        for title in re.findall(r'\{"([^"]+)"', text):
            for ident in DASHED.findall(title):
                yield ident, path.name, path


def read_rows() -> dict[str, Row]:
    lines = (line for line in ROWS.read_text().splitlines() if line and not line.startswith("#"))
    rows = {row.ident: row for row in map(Row, lines)}
    for found in (in_rust(), in_scripts(), in_go(rows)):
        for ident, name, path in found:
            if ident in rows:
                rows[ident].tests.add((name, path.relative_to(ROOT).as_posix()))
    return rows


def main(idents: list[str]) -> int:
    rows = read_rows()
    for ident in idents:
        if ident not in rows:
            sys.exit(f"{ROWS.name} has no row {ident}")
        for name, path in sorted(rows[ident].tests):
            print(ident, name, path, sep="\t")
    if idents:
        return 0
    missing = [row.ident for row in rows.values() if not row.left_out and not row.tests]
    for ident in missing:
        print(f"no test names {ident}")
    sections = re.findall(r"^# ([A-Z-]+): ", ROWS.read_text(), re.MULTILINE)
    unknown = sorted({row.section for row in rows.values()} - set(sections))
    if unknown:
        sys.exit(f"no section is named for {', '.join(unknown)}")
    kept = sum(1 for row in rows.values() if not row.left_out)
    print(f"{kept - len(missing)} of {kept} rows have tests, {len(rows) - kept} are left out with a reason")
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
