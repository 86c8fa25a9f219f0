#!/usr/bin/env python3
"""Fills the tables of results in the manual from the saved output of benchmarks.

    scripts/bench-publish.py OUTPUT...

A table in the manual selects its figures by its title, its row labels and its column headings. They must be those
that the benchmark prints. A row label may end with the row's unit, and a number may have commas. Tables for which
the outputs lack a figure are listed, and left unchanged. One table may combine the columns of several outputs.
The table for sizing needs the output of `mix -nodes 100,1000 -compressed`.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# Each page, and the text between which its results are.
PAGES = [
    ("docs/reference/performance.md", "\n## Three zones\n", "\n## Other benchmarks\n"),
]
TABLE = re.compile(r"^\|.*\n\|[-:|]+\n(?:\|.*\n)+", re.MULTILINE)

FIGURE = re.compile(r"(\d+(?:\.\d+)?)(x| k| M)?")
# Each row of the table for sizing: the row and column of `mix` that it comes from, and the factor between their units.
SIZING = {
    "CPU of all members, cores": ("plain: CPU of all members", "rusd", 1),
    "Peak memory of one member, GB": ("plain: peak memory of one member", "rusd", 0.001),
    "Disk of one member, GB": ("plain: disk of one member", "rusd", 0.001),
    "Between zones, MB/s": ("plain: between members", "rusd", 1),
    "The same, compressed": ("plain: between members", "compressed", 1),
}

# Title, row label and column heading.
Place = tuple[str, str, str]


def cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip()[1:-1].split("|")]


def place(title: str, label: str, heading: str) -> Place:
    def plain(text: str) -> str:
        return re.sub(r"(?<=\d),(?=\d{3})", "", text).lower().replace("clients", "client")

    return plain(title), plain(label), plain(heading)


def rounded(cell: str) -> str:
    """Shortens each figure and ratio to two digits, because runs vary too much for more.

    >>> rounded("2861 (1.79x), 22.4 k / 2.50 M (33.73x), 0.291 (0.07x), 2.04 (1.02x), (9.97x), (123.00x)")
    '2,900 (1.8x), 22,000 / 2,500,000 (34x), 0.29 (0.07x), 2.0 (1.0x), (10x), (120x)'

    A zero loses its ratio. Any other figure has a ratio above zero.

    >>> rounded("0 (0.00x), 2.90 (0.00x), 0 (-), 7")
    '0, 2.9 (<0.01x), 0, 7'
    """

    def shortened(match: re.Match[str]) -> str:
        value = float(f"{float(match[1]) * {' k': 1e3, ' M': 1e6}.get(match[2], 1):.2g}")
        text = f"{value:,.0f}" if value >= 10 else f"{value:#.2g}"
        # Rounding must not add a digit that the benchmark did not print.
        return (min(text, match[1], key=len) if value < 10 else text) + ("x" if match[2] == "x" else "")

    return FIGURE.sub(shortened, re.sub(r"(?<![\d.])0 \((0\.00x|-)\)", "0", cell).replace("(0.00x)", "(<0.01x)"))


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


def sizing(found: dict[Place, str]) -> dict[Place, str]:
    """The table for sizing, from the figures for 100 and 1,000 nodes. Those for 5,000 are on the line through both.

    >>> mixes = {"100 nodes, zones": "2", "1000 nodes, zones": "11 (0.5x)"}
    >>> found = {place(title, *row[:2]): value for title, value in mixes.items() for row in SIZING.values()}
    >>> list(sizing(found).values())[:6]
    ['2', '11', '51', '0.002', '0.011', '0.051']
    """
    table = {}
    for label, (row, column, factor) in SIZING.items():
        low, high = (float(found[place(f"{n} nodes, zones", row, column)].split()[0]) * factor for n in (100, 1000))
        for nodes in (100, 1000, 5000):
            table[place("Three members", label, f"{nodes} nodes")] = f"{low + (high - low) * (nodes - 100) / 900:g}"
    return table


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
    new = [[label, *(rounded(found[place(title, label, heading)]) for heading in headings)] for label in labels]
    return "\n".join([head, rule, *(f"| {' | '.join(row)} |" for row in new), ""])


def publish(page: str, first: str, last: str, found: dict[Place, str]) -> int:
    """Returns how many tables were filled."""
    text = (ROOT / page).read_text(encoding="utf-8")
    start = text.index(first)
    end = text.index(last, start)
    results, count = text[start:end], 0
    for table in TABLE.findall(results):
        try:
            results = results.replace(table, filled(table, found))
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
    try:
        found.update(sizing(found))
    except KeyError as missing:
        print(f"the figures for sizing were not computed, because no output has the title, row and column {missing}")
    count = sum(publish(*page, found) for page in PAGES)
    print(f"filled {count} tables; update the commit that the page names, and the figures that README.md quotes")
    sys.exit(count == 0)


if __name__ == "__main__":
    main(sys.argv[1:])
