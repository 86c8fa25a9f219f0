#!/usr/bin/env python3
"""Fills the tables of results in the manual from the saved output of benchmarks.

    scripts/bench-publish.py OUTPUT...

A table in the manual selects its figures by its title, its row labels and its column headings. They must be those
that the benchmark prints. A row label may end with the row's unit, and a number may have commas. Tables for which
the outputs lack a figure are listed, and left unchanged. One table may combine the columns of several outputs.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# Each page, and the text between which its results are.
PAGES = [
    ("docs/performance.md", "\n## Three zones\n", "\n## Where rusd is not faster\n"),
]
TABLE = re.compile(r"^\|.*\n\|[-:|]+\n(?:\|.*\n)+", re.MULTILINE)

# Title, row label and column heading.
Place = tuple[str, str, str]


def cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip()[1:-1].split("|")]


def place(title: str, label: str, heading: str) -> Place:
    def plain(text: str) -> str:
        return re.sub(r"(?<=\d),(?=\d{3})", "", text).lower().replace("clients", "client")

    return plain(title), plain(label), plain(heading)


def rounded(text: str) -> str:
    """Runs vary too much for a ratio to have more than two digits.

    >>> rounded("2861 (1.79x), (33.73x), (0.07x), (1.02x), (9.97x), (123.00x)")
    '2861 (1.8x), (34x), (0.07x), (1.0x), (10x), (120x)'
    """

    def two_digits(match: re.Match[str]) -> str:
        ratio = float(f"{float(match[1]):.2g}")
        return f"({ratio:.{0 if ratio >= 10 else 1}f}x)"

    return re.sub(r"\(([1-9]\d*\.\d+)x\)", two_digits, text)


def figures(output: str) -> dict[Place, str]:
    r"""The cells of all tables. A ratio joins the figure before it.

    >>> figures("| | unit | rusd | ratio |\n|---|---|---|---|\n| start | ms | 5 | 0.1x |\n")["", "start, ms", "rusd"]
    '5 (0.1x)'

    An empty cell was not measured.

    >>> figures("| t | leader | follower |\n|---|---|---|\n| put |  | 7 |\n")
    {('t', 'put', 'follower'): '7'}
    """
    found = {}
    for table in TABLE.findall(output):
        (title, *headings), _, *rows = map(cells, table.splitlines())
        for label, *values in rows:
            row: dict[str, str] = {}
            for heading, value in zip(headings, values, strict=True):
                if heading == "ratio":
                    row[next(reversed(row))] += f" ({value})"
                else:
                    row[heading] = value
            for name in [label, f"{label}, {row['unit']}"] if "unit" in row else [label]:
                found.update({place(title, name, heading): value for heading, value in row.items() if value})
    return found


def filled(table: str, found: dict[Place, str]) -> str:
    r"""The table with new figures. Raises KeyError if one is missing.

    >>> table = "| | rusd |\n|---|---:|\n| 1,000 keys | 7 |\n"
    >>> filled(table, {("", "1000 keys", "rusd"): "8"})
    '| | rusd |\n|---|---:|\n| 1,000 keys | 8 |\n'
    >>> filled(table, {("other", "1000 keys", "rusd"): "8"})
    Traceback (most recent call last):
    KeyError: ('', '1000 keys', 'rusd')
    """
    head, rule, *rows = table.splitlines()
    title, *headings = cells(head)
    labels = [cells(row)[0] for row in rows]
    new = [[label, *(found[place(title, label, heading)] for heading in headings)] for label in labels]
    return "\n".join([head, rule, *(f"| {' | '.join(row)} |" for row in new), ""])


def publish(page: str, first: str, last: str, found: dict[Place, str]) -> int:
    """Returns how many tables were filled."""
    text = (ROOT / page).read_text(encoding="utf-8")
    start = text.index(first)
    end = text.index(last, start)
    results, count = text[start:end], 0
    for table in TABLE.findall(results):
        try:
            results = results.replace(table, rounded(filled(table, found)))
            count += 1
        except KeyError as missing:
            print(f"{page}: a table is unchanged, because no output has the title, row and column {missing}")
    (ROOT / page).write_text(text[:start] + results + text[end:], encoding="utf-8")
    return count


def main(outputs: list[str]) -> None:
    if not outputs or outputs[0] in ("-h", "--help"):
        sys.exit(__doc__)
    found: dict[Place, str] = {}
    for output in outputs:
        try:
            found.update(figures(Path(output).read_text(encoding="utf-8")))
        except (OSError, ValueError) as error:
            sys.exit(f"{output}: {error}; name a file with the output of a benchmark")
    count = sum(publish(*page, found) for page in PAGES)
    print(f"filled {count} tables; update the commit that the page names, and the figures that README.md quotes")
    sys.exit(count == 0)


if __name__ == "__main__":
    main(sys.argv[1:])
