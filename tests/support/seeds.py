"""The command line of a simulation, which runs a range of seeds."""

import argparse
import sys
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from functools import partial

Run = Callable[..., Mapping[str, int]]
"""Plays a seed, and returns how often each thing happened. Raises AssertionError with a trace."""


def main(run: Run, **flags: str) -> int:
    """Print one line for each seed, or its trace. `flags` has the help of `run`'s options."""
    parser = argparse.ArgumentParser()
    parser.add_argument("seeds", help="one seed, or the first and last of many: 0-999")
    parser.add_argument("--jobs", type=int, default=1, help="processes at work")
    for name, text in flags.items():
        parser.add_argument(f"--{name}", action="store_true", help=text)
    parsed = parser.parse_args()
    first, _, last = parsed.seeds.partition("-")
    seeds = range(int(first), int(last or first) + 1)
    failed = 0
    with_flags = partial(run, **{name: getattr(parsed, name) for name in flags})
    with ProcessPoolExecutor(parsed.jobs) as pool:
        for passed, summary in pool.map(partial(_attempt, with_flags), seeds):
            failed += not passed
            sys.stdout.write(f"{summary}\n")
            sys.stdout.flush()
    sys.stdout.write(f"{len(seeds)} seeds, {failed} failed\n")
    return int(failed > 0)


def _attempt(run: Run, seed: int) -> tuple[bool, str]:
    try:
        counts = run(seed)
    except AssertionError as failure:
        return False, str(failure)
    return True, f"seed {seed}: " + ", ".join(f"{n} {what}" for what, n in sorted(counts.items()))
