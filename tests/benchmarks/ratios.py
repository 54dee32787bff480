"""The ratios in docs/ratios.json, and the chart that `make bench-chart` draws from them.

Benchmarks print each ratio with `record`, which also saves it if RECORD=1 is in the environment.
"""

import json
import math
import os
import statistics
from collections.abc import Callable, Sequence
from html import escape
from typing import Any

from tests.support.paths import ROOT

FILE = ROOT / "docs" / "ratios.json"
WIDTH_PX, ROW_PX = 830, 20
AXIS_START_PX, AXIS_END_PX = 370, 690
STYLE = """<style>
svg { font: 13px sans-serif; fill: #1f2328; stroke-width: 1 }
.page { fill: #fff } .better { fill: #54aeff } .worse { fill: #fb8f44 }
.range { stroke: #1f2328 } .grid { stroke: #8888 }
@media (prefers-color-scheme: dark) {
  svg { fill: #e6edf3 } .page { fill: #0d1117 } .better { fill: #1f6feb } .range { stroke: #e6edf3 }
}
</style>"""

Ratio = dict[str, Any]
Ratios = dict[str, dict[str, Ratio]]
"""By peer and title, in the order of the chart."""


def record(
    title: str,
    peer: str,
    rounds: Sequence[float],
    *,
    higher_is_better: bool,
    target: float | None = None,
) -> None:
    """Report ours / the peer's in each round. It replaces the ratio with this title and peer."""
    median = statistics.median(rounds)
    line = f"RATIO {title}, to {peer}: {median:.2f} ({min(rounds):.2f} to {max(rounds):.2f})"
    if target is not None:
        is_met = median >= target if higher_is_better else median <= target
        line += f", target {target} {'met' if is_met else 'MISSED'}"
    print(line, flush=True)
    if os.environ.get("RECORD") == "1":
        ratios: Ratios = json.loads(FILE.read_text())
        ratios.setdefault(peer, {})[title] = {
            "rounds": [round(each, 3) for each in rounds],
            "higher_is_better": higher_is_better,
        }
        FILE.write_text(json.dumps(ratios, indent=1) + "\n")


def _gain(ratio: Ratio, value: float) -> float:
    """Return how many times better than the peer a value is, as a power of two."""
    return math.log2(value if ratio["higher_is_better"] else 1 / value)


def _label(ratio: Ratio) -> str:
    median = statistics.median(ratio["rounds"])
    return f"{median:.2f}" if ratio["higher_is_better"] else f"{1 / median:.2f} (cost {median:.2f})"


def _bar(title: str, ratio: Ratio, x: Callable[[float], int], y: int) -> str:
    gain = _gain(ratio, statistics.median(ratio["rounds"]))
    ends = [x(_gain(ratio, each)) for each in ratio["rounds"]]
    return (
        f'<text x="24" y="{y}">{escape(title)}</text>'
        f'<rect class="{"better" if gain >= 0 else "worse"}" x="{x(min(gain, 0))}" y="{y - 11}"'
        f' width="{abs(x(gain) - x(0))}" height="14"/>'
        f'<path class="range" d="M{min(ends)} {y - 4}H{max(ends)}"/>'
        f'<text x="{AXIS_END_PX + 12}" y="{y}">{_label(ratio)}</text>'
    )


def chart(ratios: Ratios) -> str:
    """Return an SVG image with a bar for each median and a line over the range of its rounds."""
    rows = [(peer, *row) for peer, group in ratios.items() for row in group.items()]
    gains = [_gain(ratio, each) for *_, ratio in rows for each in ratio["rounds"]]
    low, high = math.floor(min([-1, *gains])), math.ceil(max([1, *gains]))
    height = ROW_PX * (len(rows) + 3) + (ROW_PX + 8) * len(ratios)

    def x(gain: float) -> int:
        return round(AXIS_START_PX + (AXIS_END_PX - AXIS_START_PX) * (gain - low) / (high - low))

    shapes = [f'<text x="{x(0)}" y="20">times better than the peer →</text>']
    for gain in range(low, high + 1):
        shapes.append(
            f'<text x="{x(gain)}" y="42" text-anchor="middle">{2**gain}</text>'
            f'<path class="{"grid" if gain else "range"}" d="M{x(gain)} 48V{height - 8}"/>'
        )
    y = 2 * ROW_PX
    for peer, group in ratios.items():
        y += ROW_PX + 8
        shapes.append(f'<text x="12" y="{y}" font-weight="bold">{escape(peer)}</text>')
        for title, ratio in group.items():
            y += ROW_PX
            shapes.append(_bar(title, ratio, x, y))
    summary = "; ".join(f"{title}, to {peer}: {_label(ratio)}" for peer, title, ratio in rows)
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH_PX}" height="{height}" role="img"'
        f' viewBox="0 0 {WIDTH_PX} {height}">\n<title>Pybernetes compared with its peers</title>\n'
        f'<desc>{escape(summary)}</desc>\n<rect class="page" width="100%" height="100%" rx="6"/>'
    )
    return "\n".join([head, STYLE, *shapes, "</svg>\n"])


if __name__ == "__main__":
    FILE.with_suffix(".svg").write_text(chart(json.loads(FILE.read_text())), encoding="utf-8")
