#!/usr/bin/env python3
"""Fills the tables of results in the manual from the saved output of benchmarks.

    scripts/bench-publish.py OUTPUT...

A table in the manual selects its figures by its title, its row labels and its column headings. They must be those
that the benchmark prints. A row label may end with the row's unit, and a number may have commas. Tables for which
the outputs lack a figure are listed, and left unchanged. One table may combine the columns of several outputs.
The table for sizing needs two outputs of the benchmark `mix`, for 100 and for 1,000 nodes.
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

MIX_NODES = re.compile(r"The load of (\d+) nodes")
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


def two_digits(number: float) -> float:
    return float(f"{number:.2g}")


def rounded(text: str) -> str:
    """Shortens each ratio to two digits, because runs vary too much for more.

    >>> rounded("2861 (1.79x), (33.73x), (0.07x), (1.02x), (9.97x), (123.00x)")
    '2861 (1.8x), (34x), (0.07x), (1.0x), (10x), (120x)'

    A whole number loses its decimals, and a zero its ratio. Any other figure has a ratio above zero.

    >>> rounded("| 74.00 | 0 (0.00x) | 2.90 (0.00x) | 0 (-) |")
    '| 74 | 0 | 2.90 (<0.01x) | 0 |'
    """

    def shortened(match: re.Match[str]) -> str:
        ratio = two_digits(float(match[1]))
        return f"({ratio:.{0 if ratio >= 10 else 1}f}x)"

    text = re.sub(r" 0 \((0\.00x|-)\)", " 0", text).replace("(0.00x)", "(<0.01x)").replace(".00 ", " ")
    return re.sub(r"\(([1-9]\d*\.\d+)x\)", shortened, text)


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


def sizing(small: dict[Place, str], large: dict[Place, str]) -> dict[Place, str]:
    """The table for sizing, from the figures for 100 and 1,000 nodes. Those for 5,000 are on the line through both.

    >>> small, large = ({place("", *row[:2]): value for row in SIZING.values()} for value in ("2", "11 (0.5x)"))
    >>> list(sizing(small, large).values())[:6]
    ['2', '11', '51', '0.002', '0.011', '0.051']
    """
    found = {}
    for label, (row, column, factor) in SIZING.items():
        low, high = (float(mix[place("", row, column)].split()[0]) * factor for mix in (small, large))
        for nodes in (100, 1000, 5000):
            value = low + (high - low) * (nodes - 100) / 900
            found[place("Three members", label, f"{nodes} nodes")] = f"{two_digits(value):g}"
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
    mixes: dict[int, dict[Place, str]] = {}
    for output in outputs:
        try:
            text = Path(output).read_text(encoding="utf-8")
            nodes = MIX_NODES.search(text)
            if nodes and nodes[1] not in ("100", "1000"):
                sys.exit(f"{output}: no table has the mix for {nodes[1]} nodes; run it with -nodes 100 or 1000")
            (mixes.setdefault(int(nodes[1]), {}) if nodes else found).update(figures(text))
        except (OSError, ValueError) as error:
            sys.exit(f"{output}: {error}; name a file with the output of a benchmark")
    found.update(mixes.get(1000, {}))
    if 100 in mixes and 1000 in mixes:
        try:
            found.update(sizing(mixes[100], mixes[1000]))
        except KeyError as missing:
            sys.exit(f"an output of mix lacks the title, row and column {missing}; run it with the case plain")
    count = sum(publish(*page, found) for page in PAGES)
    print(f"filled {count} tables; update the commit that the page names, and the figures that README.md quotes")
    sys.exit(count == 0)


if __name__ == "__main__":
    main(sys.argv[1:])
