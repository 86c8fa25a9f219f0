#!/usr/bin/env python3
"""Counts the product's lines of Rust in each crate, without tests, comments and blank lines.

The product is the `src` directory of each crate, apart from the crates for tests and benchmarks. Code and modules behind
`#[cfg(test)]`, also inside `all` or `any`, are tests. The count relies on rustfmt's layout.
"""

import argparse
import io
import re
import subprocess
import sys
import tarfile
from collections import Counter
from pathlib import Path, PurePosixPath

ROOT = Path(__file__).resolve().parents[2]
PRODUCT_FILE = re.compile(r"(?!tests/|fuzz/|crates/store-compare/|engine/compare/)(?P<crate>(?:[^/]+/)*?)src/.*\.rs")
COMMENT_OR_LITERAL = re.compile(
    r"""//[^\n]* | /\* | \b[bc]?r(\#*)".*?"\1 | "(?:\\.|[^"\\])*" | '(?:\\.[^']*|[^'\\])'""", re.DOTALL | re.VERBOSE
)
COMMENT_MARK = re.compile(r"/\*|\*/")
TEST_ATTRIBUTE = re.compile(r"#\[cfg\((test\)|(all|any)\(test,)")
MODULE = re.compile(r"\bmod (\w+);")


def comment_end(text: str, start: int) -> int:
    """The end of the block comment at `start`. Such comments nest."""
    depth = 0
    for mark in COMMENT_MARK.finditer(text, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(text)


def code_lines(text: str) -> list[str]:
    r"""The lines that have code. Comments are removed, and each line of a literal becomes `_`.

    >>> code_lines('/// Doc.\na; // "\n\n/* b /* c */\nd */e;')
    ['a;', 'e;']
    >>> code_lines('f("\\"{\n// text", r#"a"b"#);')
    ['f(_', '_, _);']
    >>> code_lines("f::<'a, 'b>('\"', '\\'', '{');")
    ["f::<'a, 'b>(_, _, _);"]
    """
    parts, at = [], 0
    while found := COMMENT_OR_LITERAL.search(text, at):
        start = found.start()
        parts.append(text[at:start])
        at = comment_end(text, start) if found[0] == "/*" else found.end()
        parts.append(re.sub(r".+", "" if text[start] == "/" else "_", text[start:at]))
    parts.append(text[at:])
    return [line.rstrip() for line in "".join(parts).split("\n") if line.strip()]


def without_tests(lines: list[str]) -> tuple[list[str], list[str]]:
    """The lines outside test items, and the names of the test modules that are in other files.

    >>> without_tests(["#[cfg(test)]", "#[allow(x)]", "mod tests {", "    fn a() {}", "}", "fn b() {}"])
    (['fn b() {}'], [])
    >>> without_tests(["#[cfg(all(test, unix))]", "pub mod model;", "#[cfg(not(test))]", "mod real;"])
    (['#[cfg(not(test))]', 'mod real;'], ['model'])
    >>> without_tests(["enum E {", "    #[cfg(test)]", "    A(u8),", "    B,", "}"])
    (['enum E {', '    B,', '}'], [])
    >>> without_tests(["#[cfg(test)]", "fn a<T>()", "where", "    T: Copy,", "{", "}"])
    ([], [])
    """
    kept: list[str] = []
    modules: list[str] = []
    test_indent, depth = None, 0
    for line in lines:
        indent = len(line) - len(line.lstrip())
        if test_indent is None and TEST_ATTRIBUTE.match(line, indent):
            test_indent = indent
        if test_indent is None:
            kept.append(line)
            continue
        depth += sum(map(line.count, "([{")) - sum(map(line.count, ")]}"))
        # A comma at a deeper indentation is part of a `where` clause.
        if depth == 0 and (line[-1] in ";}" or (line[-1] == "," and indent == test_indent)):
            modules += MODULE.findall(line)
            test_indent = None
    return kept, modules


def count(files: dict[str, str]) -> Counter[str]:
    r"""The product's lines by the directory of their crate, given the text of each path.

    >>> count({
    ...     "src/lib.rs": "mod a;\n#[cfg(test)]\nmod kit;", "src/kit/mod.rs": "x", "src/kitchen.rs": "x",
    ...     "actors/raft/src/a.rs": "x\n#[cfg(test)]\nmod tests;", "actors/raft/src/a/tests.rs": "x",
    ...     "actors/raft/tests/a.rs": "x", "tests/kit/src/lib.rs": "x",
    ... })
    Counter({'src': 2, 'actors/raft': 1})
    """
    sizes = []
    tests: list[str] = []
    for name, text in files.items():
        if product := PRODUCT_FILE.fullmatch(name):
            lines, modules = without_tests(code_lines(text))
            sizes.append((name, product["crate"].rstrip("/") or "src", len(lines)))
            path = PurePosixPath(name)
            directory = path.parent if path.stem in ("lib", "main", "mod") else path.with_suffix("")
            tests += [f"{directory}/{module}{end}" for module in modules for end in (".rs", "/")]
    crates: Counter[str] = Counter()
    for name, crate, size in sizes:
        if not name.startswith(tuple(tests)):
            crates[crate] += size
    return crates


def git(*arguments: str) -> bytes:
    result = subprocess.run(["git", "-C", ROOT, *arguments], stdout=subprocess.PIPE, check=False)
    if result.returncode:
        sys.exit(f"{ROOT}: `git {' '.join(arguments)}` failed: use a git clone, and name only a commit that it has")
    return result.stdout


def working_files() -> dict[str, str]:
    names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.rs").decode().split("\0")
    return {name: (ROOT / name).read_text(encoding="utf-8") for name in names if (ROOT / name).is_file()}


def committed_files(commit: str) -> dict[str, str]:
    with tarfile.open(fileobj=io.BytesIO(git("archive", "--", commit, "*.rs"))) as archive:
        return {entry.name: file.read().decode() for entry in archive if (file := archive.extractfile(entry))}


def table(now: Counter[str], before: Counter[str] | None) -> str:
    """One row for each crate, and the total.

    >>> print(table(Counter(src=1200), Counter(src=1000, old=50)))
    crate                       lines   before   change
    old                             0       50      -50
    src                         1,200    1,000     +200
    total                       1,200    1,050     +150
    """
    old = before or Counter()
    counts = [(crate, now[crate], old[crate]) for crate in sorted(now | old)] + [("total", now.total(), old.total())]
    rows = [("crate", "lines", "before", "change")]
    rows += [(crate, f"{lines:,}", f"{earlier:,}", f"{lines - earlier:+,}") for crate, lines, earlier in counts]
    layout = "{:24}" + "{:>9}" * (1 if before is None else 3)
    return "\n".join(layout.format(*row) for row in rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", help="compare the working tree with this commit")
    commit = parser.parse_args().commit
    before = None if commit is None else count(committed_files(commit))
    print(table(count(working_files()), before))


if __name__ == "__main__":
    main()
