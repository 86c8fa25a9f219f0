#!/usr/bin/env python3
"""Holds the rows of tests/contract-ids.tsv against the tests, and tests/contract-tests.tsv against both.

Fails if a row that rusd keeps has no test, or if contract-tests.tsv is not what it would write now; `--write` writes it.

A test names a row in its name: in Rust as `fn kv_r03_...` or in the name or a comment line of a golden script, in Go as
`TestX_KVR03` or in the title of a case (`## KV-R03 ...`) or of a table's row (`"F-01 version"`).
"""

import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
ROWS = ROOT / "tests/contract-ids.tsv"
INDEX = ROOT / "tests/contract-tests.tsv"
SKIP = {"target", "vendor", ".git"}

HEAD = """# The tests that check each row of contract-ids.tsv: the id, the test and its file.
# scripts/contract-ids.py --write generates this file.
"""

DASHED = re.compile(r"\b[A-Z]{1,2}-[A-Z]?\d\d\b")
SNAKE = re.compile(r"(?:^|_)([a-z]{1,2})_([a-z]?\d\d)(?=_|$)")


class Row:
    def __init__(self, line):
        fields = line.split("\t")
        if len(fields) not in (2, 3) or not all(fields):
            sys.exit(f"{ROWS.name}: a row is an id, a sentence and perhaps a reason: {line!r}")
        self.ident, self.sentence = fields[:2]
        self.left_out = fields[2] if len(fields) == 3 else None
        self.section = re.sub(r"-?\d+$", "", self.ident)
        self.tests = set()


def files(*suffixes):
    for path in sorted(ROOT.rglob("*")):
        parts = path.relative_to(ROOT).parts
        if path.suffix in suffixes and not SKIP.intersection(parts) and path.is_file():
            yield path


def in_rust():
    for path in files(".rs"):
        for name in re.findall(r"\bfn\s+(\w+)", path.read_text(errors="replace")):
            for kind, number in SNAKE.findall(name):
                yield f"{kind}-{number}".upper(), name, path


def in_scripts():
    for path in files("", ".txt", ".script"):
        if "scripts" not in path.parts and "cases" not in path.parts:
            continue
        for kind, number in SNAKE.findall(path.stem):
            yield f"{kind}-{number}".upper(), path.name, path
        for line in path.read_text(errors="replace").splitlines():
            if line.startswith("#"):
                for ident in DASHED.findall(line):
                    yield ident, path.name, path


def in_go(known):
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


def read_rows():
    lines = (line for line in ROWS.read_text().splitlines() if line and not line.startswith("#"))
    rows = {row.ident: row for row in map(Row, lines)}
    for found in (in_rust(), in_scripts(), in_go(rows)):
        for ident, name, path in found:
            if ident in rows:
                rows[ident].tests.add((name, path.relative_to(ROOT).as_posix()))
    return rows


def index(rows):
    lines = (f"{row.ident}\t{name}\t{path}\n" for row in rows.values() for name, path in sorted(row.tests))
    return HEAD + "".join(lines)


def main():
    rows = read_rows()
    missing = [row.ident for row in rows.values() if not row.left_out and not row.tests]
    for ident in missing:
        print(f"no test names {ident}")
    sections = re.findall(r"^# ([A-Z-]+): ", ROWS.read_text(), re.MULTILINE)
    unknown = sorted({row.section for row in rows.values()} - set(sections))
    if unknown:
        sys.exit(f"no section is named for {', '.join(unknown)}")
    written = index(rows)
    if sys.argv[1:] == ["--write"]:
        INDEX.write_text(written)
    stale = not INDEX.exists() or INDEX.read_text() != written
    if stale:
        print(f"tests/{INDEX.name} is stale: run scripts/contract-ids.py --write")
    kept = sum(1 for row in rows.values() if not row.left_out)
    print(f"{kept - len(missing)} of {kept} rows have tests, {len(rows) - kept} are left out with a reason")
    return 1 if missing or stale else 0


if __name__ == "__main__":
    sys.exit(main())
