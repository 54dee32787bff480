"""Write the chart, the tables of docs/performance.md and the headline figures from the results."""

import argparse
import math
import re
import statistics
import sys
from collections.abc import Callable, Iterable
from html import escape
from pathlib import Path
from typing import Any

from tests.benchmarks.results import (
    Figure,
    Tables,
    amount,
    figures,
    is_rate,
    is_tie,
    load,
    rounded,
    spread,
)
from tests.support.paths import ROOT

TABLE = re.compile(r"(<!-- results: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)
README = ROOT / "README.md"
FIRST_POD = "one node: from nothing to a Ready pod"
MEMORY = "one node: memory with 56 pods"
HEADLINES = {
    r"(?<=it starts in )[\d.]+(?= s\b)": ("first start, 1 store and 1 node", "ours"),
    r"(?<=Ready pod in )[\d.]+(?= s\b)": (FIRST_POD, "ours"),
    r"(?<=Kubernetes takes )[\d.]+(?= s\b)": (FIRST_POD, "theirs"),
    r"(?<=56 pods in )\d+(?= MiB)": (MEMORY, "ours"),
    r"(?<=Kubernetes needs )\d+(?= MiB)": (MEMORY, "theirs"),
    r"(?<=back in )[\d.]+(?= s\b)": ("restart of a killed apiserver, 1 store and 1 node", "ours"),
}
"""Where the README quotes a figure, and its title and side."""
WIDTH_PX = 830
ROW_PX = 20
AXIS_START_PX = 370
AXIS_END_PX = 690
STYLE = """<style>
svg { font: 13px sans-serif; fill: #1f2328; stroke-width: 1 }
.page { fill: #fff } .better { fill: #54aeff } .worse { fill: #fb8f44 }
.range { stroke: #1f2328 } .grid { stroke: #8888 }
@media (prefers-color-scheme: dark) {
  svg { fill: #e6edf3 } .page { fill: #0d1117 } .better { fill: #1f6feb } .range { stroke: #e6edf3 }
}
</style>"""


def _gain(figure: Figure, value: float) -> float:
    """Return how many times better than the peer a value is, as a power of two."""
    return math.log2(value if is_rate(figure["unit"]) else 1 / value)


def _on_processors(measured: Iterable[Figure]) -> str:
    names = sorted({each["processor"] for each in measured if "processor" in each})
    return f" on {' and '.join(names)}" if names else ""


def _transports(measured: Iterable[Figure]) -> list[str]:
    return sorted({each["transport"] for each in measured if "transport" in each})


def _label(figure: Figure) -> str:
    if is_tie(figure["ratios"]):
        return "tie"
    median = statistics.median(figure["ratios"])
    return f"{median:.2f}" if is_rate(figure["unit"]) else f"{1 / median:.2f} (cost {median:.2f})"


def _bar(title: str, figure: Figure, x: Callable[[float], int], y: int) -> str:
    gain = 0 if is_tie(figure["ratios"]) else _gain(figure, statistics.median(figure["ratios"]))
    ends = [x(_gain(figure, each)) for each in figure["ratios"]]
    return (
        f'<text x="24" y="{y}">{escape(title)}</text>'
        f'<rect class="{"better" if gain >= 0 else "worse"}" x="{x(min(gain, 0))}" y="{y - 11}"'
        f' width="{abs(x(gain) - x(0))}" height="14"/>'
        f'<path class="range" d="M{min(ends)} {y - 4}H{max(ends)}"/>'
        f'<text x="{AXIS_END_PX + 12}" y="{y}">{_label(figure)}</text>'
    )


def chart(tables: Tables) -> str:
    """Return an SVG image with a bar for each median but a tie's, and a line over its range."""
    peers: dict[str, dict[str, Figure]] = {}
    for title, figure in figures(tables).items():
        if "peer" in figure:
            peers.setdefault(figure["peer"], {})[title] = figure
    rows = [(peer, *row) for peer, group in peers.items() for row in group.items()]
    gains = [_gain(figure, each) for *_, figure in rows for each in figure["ratios"]]
    low = math.floor(min([-1, *gains]))
    high = math.ceil(max([1, *gains]))
    height = ROW_PX * (len(rows) + 3) + (ROW_PX + 8) * len(peers)

    def x(gain: float) -> int:
        return round(AXIS_START_PX + (AXIS_END_PX - AXIS_START_PX) * (gain - low) / (high - low))

    heading = escape(f"Measured{on}") if (on := _on_processors(row[2] for row in rows)) else ""
    shapes = [
        f'<text x="12" y="20">{heading}</text>'
        f'<text x="{x(0)}" y="20">times better than the peer →</text>'
    ]
    for gain in range(low, high + 1):
        shapes.append(
            f'<text x="{x(gain)}" y="42" text-anchor="middle">{2**gain}</text>'
            f'<path class="{"grid" if gain else "range"}" d="M{x(gain)} 48V{height - 8}"/>'
        )
    y = 2 * ROW_PX
    for peer, group in peers.items():
        y += ROW_PX + 8
        shapes.append(f'<text x="12" y="{y}" font-weight="bold">{escape(peer)}</text>')
        for title, figure in group.items():
            y += ROW_PX
            shapes.append(_bar(title, figure, x, y))
    summary = "; ".join(f"{title}, to {peer}: {_label(figure)}" for peer, title, figure in rows)
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH_PX}" height="{height}" role="img"'
        f' viewBox="0 0 {WIDTH_PX} {height}">\n<title>Pybernetes compared with its peers</title>\n'
        f'<desc>{escape(summary)}</desc>\n<rect class="page" width="100%" height="100%" rx="6"/>'
    )
    return "\n".join([head, STYLE, *shapes, "</svg>\n"])


def _row(title: str, figure: Figure) -> dict[str, str]:
    own, other = (
        amount(figure[side], figure["unit"]) if side in figure else ""
        for side in ("ours", "theirs")
    )
    row = {"figure": f"{title} ({figure['note']})" if "note" in figure else title, "ours": own}
    if "peer" in figure:
        tie = "tie: " if is_tie(figure["ratios"]) else ""
        row |= {figure["peer"]: other, "ratio": tie + spread(figure["ratios"])}
    return row


def _grid(rows: list[dict[str, str]], labels: dict[str, str]) -> str:
    columns = sorted(rows[0], key=lambda name: name == "ratio")
    lines = [columns, ["---"] * len(columns), *([row[name] for name in columns] for row in rows)]
    return "".join(f"| {' | '.join(labels.get(cell, cell) for cell in line)} |\n" for line in lines)


def markdown(table: dict[str, Any]) -> str:
    """Return a benchmark's figures, in one Markdown table for each peer."""
    labels = {
        "figure": "measurement",
        "ours": "Pybernetes",
        "ratio": "ratio",
        **table.get("labels", {}),
    }
    measured = {title: each for title, each in table["figures"].items() if each}
    transports = _transports(measured.values())
    rows_by_peer: dict[str, list[dict[str, str]]] = {}
    for title, figure in measured.items():
        row = _row(title, figure)
        if len(transports) > 1:
            row["transport"] = figure.get("transport", "")
        peer = figure.get("peer", "")
        for column in table.get("omitted_columns", {}).get(peer, ()):
            del row[column]
        rows_by_peer.setdefault(peer, []).append(row)
    grids = []
    for peer, rows in rows_by_peer.items():
        ratio_label = labels.get(f"ratio to {peer}", labels["ratio"])
        grids.append(_grid(rows, labels | {"ratio": ratio_label}))
    body = "\n".join(grids)
    commands = " and ".join({f"`{each['command']}`": 0 for each in measured.values()})
    with_transports = f" with transport {' or '.join(transports)}" if transports else ""
    source = f"Measured{_on_processors(measured.values())}{with_transports} by {commands}."
    return f"\n{body}\n{source}\n\n"


def with_headlines(text: str, tables: Tables) -> str:
    for pattern, (title, side) in HEADLINES.items():
        median = statistics.median(figures(tables)[title][side])
        text = re.sub(pattern.replace(" ", r"\s"), f"{rounded(round(median, 1), 2):g}", text)
    return text


def generated(tables: Tables) -> dict[Path, str]:
    """Return the text that each file should have."""
    page = ROOT / "docs/performance.md"
    text = TABLE.sub(lambda at: at[1] + markdown(tables[at[2]]) + at[3], page.read_text("utf-8"))
    readme = with_headlines(README.read_text("utf-8"), tables)
    return {page: text, ROOT / "docs/ratios.svg": chart(tables), README: readme}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--since", type=int, default=0, help="fail if a figure is older (Unix time)"
    )
    since = parser.parse_args().since
    tables = load()
    for path, text in generated(tables).items():
        path.write_text(text, encoding="utf-8")
    if old := [
        title for title, each in figures(tables).items() if each.get("unix_time", 0) < since
    ]:
        sys.exit("Not measured, so the earlier values remain:\n  " + "\n  ".join(old))


if __name__ == "__main__":
    main()
