"""Runs the simulation for a range of seeds: `python -m tests.support.simulated_store 0-999`.

Prints one line per seed with the numbers of successful, rejected and indeterminate requests, watch
events and membership changes. A failing seed prints its trace and fails the command.
"""

import argparse
import sys
import time
from collections.abc import Iterable
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from .run import Failed, run


def attempt(seed: int, *, has_operator: bool) -> tuple[bool, str]:
    """Run one seed; return whether it passed, and its summary or failure."""
    started_s = time.perf_counter()
    try:
        outcome = run(seed, has_operator=has_operator)
    except Failed as failure:
        return False, str(failure)
    elapsed_s = time.perf_counter() - started_s
    return True, (
        f"seed {seed}: {outcome.written} written, {outcome.read} read, {outcome.failed} refused,"
        f" {outcome.unknown} unknown, {outcome.events} events, {outcome.compacted} compacted,"
        f" {outcome.changes} changes, {elapsed_s:.2f} s"
    )


def main(arguments: Iterable[str]) -> int:
    parser = argparse.ArgumentParser(prog="tests.support.simulated_store")
    parser.add_argument("seeds", help="one seed, or the first and last of many: 0-999")
    parser.add_argument("--jobs", type=int, default=1, help="processes at work")
    parser.add_argument("--operator", action="store_true", help="change the members, too")
    parsed = parser.parse_args(list(arguments))
    first, _, last = parsed.seeds.partition("-")
    seeds = range(int(first), int(last or first) + 1)
    run_seed = partial(attempt, has_operator=parsed.operator)
    failed = 0
    with ProcessPoolExecutor(parsed.jobs) as pool:
        for passed, summary in pool.map(run_seed, seeds):
            failed += not passed
            sys.stdout.write(f"{summary}\n")
            sys.stdout.flush()
    sys.stdout.write(f"{len(seeds)} seeds, {failed} failed\n")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
