"""docs/results.json: the source of every figure in docs/performance.md.

Benchmarks print their figures with `record`. With RECORD=1 in the environment, it also saves those
whose titles the file lists. To publish another figure, add `"TITLE": {}` to a table there.
"""

import json
import os
import platform
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from pybernetes.cluster.settings import DEFAULTS
from pybernetes.component.rpc.transports import chosen_pair, requested_pair
from tests.support import interpreter
from tests.support.paths import ROOT

FILE = ROOT / "docs" / "results.json"

Figure = dict[str, Any]
"""`ours`, `theirs` and `ratios` have a value for each round. It is empty until it is measured."""
Tables = dict[str, dict[str, Any]]
"""Each table has `figures` by title, and its method in docs/performance-methods.md.

Optional `labels` replace the recorded names of rows and columns; "ratio to PEER" names the ratio
beside one peer. Optional `omitted_columns` lists, by peer, the columns that another table shows.
"""


def load() -> Tables:
    return json.loads(FILE.read_text(encoding="utf-8"))


def figures(tables: Tables) -> dict[str, Figure]:
    return {title: each for table in tables.values() for title, each in table["figures"].items()}


def is_rate(unit: str) -> bool:
    """More is better for a rate. Every other unit is a cost."""
    return unit.endswith("/s")


def rounded(value: float, digits: int = 3) -> float:
    return float(f"{value:.{digits}g}")


def amount(rounds: Sequence[float], unit: str) -> str:
    return f"{rounded(statistics.median(rounds)):,.10g} {unit}".replace(" /", "/")


def is_tie(ratios: Sequence[float]) -> bool:
    """Return whether the range of the rounds, as printed, includes 1."""
    return round(min(ratios), 2) <= 1 <= round(max(ratios), 2)


def spread(ratios: Sequence[float]) -> str:
    ends = f" ({min(ratios):.2f}\N{EN DASH}{max(ratios):.2f})" if len(ratios) > 1 else ""
    return f"{statistics.median(ratios):.2f}{ends}"


def processor() -> str:
    """Return the processor's model, or its architecture where Linux names none, as on ARM."""
    model = re.search(r"(?m)^model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    return model[1] if model else platform.machine()


def version(program: str | Path, flag: str = "--version") -> str:
    return re.findall(r"\d+\.\d+\.\d+", subprocess.check_output((program, flag), text=True))[0]


def compare_with_baseline(
    title: str, unit: str, ours: Sequence[float], theirs: Sequence[float]
) -> None:
    """Print a comparison with another checkout, which is never saved."""
    print(f"BASELINE {title}: {_comparison(unit, ours, theirs)}", flush=True)


def record(
    title: str,
    unit: str,
    ours: Sequence[float],
    theirs: Sequence[float] = (),
    *,
    peer: str = "",
    transport: str | None = None,
) -> None:
    """Report our value and the peer's in each round. `peer` includes its version.

    `transport` is empty if no service took part. It defaults to that of a service started by hand.
    """
    if transport is None:
        transport = chosen_pair()
    text = f"{_comparison(unit, ours, theirs)} to {peer}" if theirs else amount(ours, unit)
    if transport:
        text += f", on {transport}"
    print(f"FIGURE {title}: {text}", flush=True)
    if os.environ.get("RECORD") != "1":
        return
    tables = load()
    if (figure := figures(tables).get(title)) is None:
        return
    figure.clear()
    figure.update(unit=unit, ours=[rounded(each, 4) for each in ours])
    if theirs:
        ratios = _ratios(ours, theirs)
        figure.update(theirs=[rounded(each, 4) for each in theirs], ratios=ratios, peer=peer)
    command = " ".join(re.sub(r"[^=]*/", "", word) for word in sys.argv)  # without directories
    figure.update(command=command, processor=processor(), machine=interpreter.machine())
    figure.update(unix_time=int(time.time()))
    if transport:
        figure.update(transport=transport)
    save(tables)


def record_cluster(
    title: str, unit: str, ours: Sequence[float], theirs: Sequence[float] = (), *, peer: str = ""
) -> None:
    """Like `record`, for a cluster of `pybernetes up` without --transport."""
    transport = requested_pair() or DEFAULTS.transport
    record(title, unit, ours, theirs, peer=peer, transport=transport)


def save(tables: Tables) -> None:
    text = json.dumps(tables, indent=1, ensure_ascii=False)
    text = re.sub(r"\[\n[^]]*]", lambda rounds: json.dumps(json.loads(rounds[0])), text)
    FILE.write_text(text + "\n", encoding="utf-8")


def _ratios(ours: Sequence[float], theirs: Sequence[float]) -> list[float]:
    return [rounded(own / other, 4) for own, other in zip(ours, theirs, strict=True)]


def _comparison(unit: str, ours: Sequence[float], theirs: Sequence[float]) -> str:
    return f"{amount(ours, unit)} and {amount(theirs, unit)}, ratio {spread(_ratios(ours, theirs))}"
