"""Run the robustness suite for many seeds; failed runs are kept, with a command to
reproduce them.
"""

import argparse
import asyncio
import sys
import tempfile
from collections import Counter
from pathlib import Path

from pybernetes.linux.removal import remove_tree

from .check import Guarantees, check_history
from .faults import FAULTS
from .history import load
from .members import Kind
from .run import Plan, Report, run

GUARANTEES = {
    Kind.OURS: Guarantees(),
    Kind.ETCD: Guarantees(bookmarks=False, leases=False),
}
"""The guarantees to check for each store. Two are off for etcd, because of known bugs.

etcd 3.4 sends a lagging watcher progress notifications ahead of their events (etcd issue 15220),
and a paused leader expires leases that its successor renewed (etcd issue 15247).
"""


def main() -> int:
    arguments = _parser().parse_args()
    if arguments.check:
        violations = check_history(load(arguments.check)).violations
        _print("\n".join(violations) or "no violation")
        return bool(violations)
    kind = Kind(arguments.store)
    totals: Counter[str] = Counter()
    faults = tuple(FAULTS) if arguments.faults == "all" else tuple(arguments.faults.split(","))
    for seed in parse_seeds(arguments.seeds):
        plan = Plan(
            kind=kind,
            members=arguments.members,
            seed=seed,
            seconds=arguments.seconds,
            faults=faults,
            promises=GUARANTEES[kind],
        )
        directory = Path(tempfile.mkdtemp(prefix=f"robustness-{kind.value}-{seed}-"))
        report = asyncio.run(run(plan, directory))
        _add_to_totals(totals, report)
        _print(_summary(report))
        if not report.violations and not arguments.keep:
            remove_tree(directory)
            continue
        report.history.save(directory / "history.jsonl")
        for violation in report.violations[:10]:
            _print(f"    {violation[:3000]}")
        command = f"--store {kind.value} --members {plan.members} --seeds {seed}"
        command += f" --seconds {plan.seconds:g} --faults {arguments.faults}"
        _print(f"    kept in {directory}; again: {sys.executable} -m {__package__} {command}")
    _print("total: " + " ".join(f"{name}={number}" for name, number in sorted(totals.items())))
    return bool(totals["failed_runs"])


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--store", choices=[kind.value for kind in Kind], default="ours")
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--seeds", default="1-10", help="a number, or first-last")
    parser.add_argument("--seconds", type=float, default=10, help="of faults, in each run")
    parser.add_argument("--faults", default="all", help=f"some of {','.join(FAULTS)}")
    parser.add_argument("--keep", action="store_true", help="keep what did not fail, too")
    parser.add_argument("--check", type=Path, help="only judge a history that was kept")
    return parser


def parse_seeds(text: str) -> range:
    """Parse a seed or a range of seeds: `7` or `1-10`."""
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def _add_to_totals(totals: Counter[str], report: Report) -> None:
    totals.update({f"fault_{name}": number for name, number in report.injected.items()})
    totals.update({f"calls_{name}": number for name, number in report.history.outcomes().items()})
    totals["runs"] += 1
    totals["failed_runs"] += bool(report.violations)
    totals["seconds"] += round(report.seconds)
    totals["watch_events"] += report.history.events()
    totals["revisions"] += report.judgement.revisions
    # The linearizability check searches for a valid order of each key's operations. These count the
    # operations that it has checked, and the searches that hit its step limit.
    totals["searched"] += report.judgement.searched
    totals["undecided"] += report.judgement.undecided


def _summary(report: Report) -> str:
    calls = " ".join(f"{name} {number}" for name, number in report.history.outcomes().items())
    faults = " ".join(f"{name} {number}" for name, number in report.injected.items())
    return (
        f"seed {report.plan.seed}: {'VIOLATION' if report.violations else 'ok'} in"
        f" {report.seconds:.1f} s; calls: {calls}; revisions {report.judgement.revisions};"
        f" events {report.history.events()}; faults: {faults}"
    )


def _print(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
