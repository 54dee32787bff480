"""Plays seeds many times as CI does, to find those whose controllers race with each other."""

import argparse
import asyncio
import sys
import tempfile
from pathlib import Path

import uvloop

from . import cluster, histories
from .compare import Comparison, settled

PLAYS = 30
CONCURRENCY = 50
"""More than in CI: a busy machine has more races."""


async def count_unstable(seeds: list[int], plays: int, directory: Path) -> int:
    """Report on each seed; return how many are not equal to the end in every play."""

    async def is_stable(seed: int) -> bool:
        theme, history = histories.generate(seed)
        outcomes = await asyncio.gather(*(comparison.play(settled(history)) for _ in range(plays)))
        equal_count = sum(not (outcome.differences or outcome.listed) for outcome in outcomes)
        sys.stdout.write(f"seed {seed} ({theme}): equal in {equal_count} of {plays} plays\n")
        sys.stdout.flush()
        return equal_count == plays

    async with cluster.both(directory) as (ours, reference):
        comparison = Comparison(ours, reference, CONCURRENCY)
        return (await asyncio.gather(*map(is_stable, seeds))).count(False)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", nargs="+", type=int)
    parser.add_argument("--plays", type=int, default=PLAYS, help="for each seed")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        unstable = uvloop.run(count_unstable(arguments.seeds, arguments.plays, Path(directory)))
    return int(unstable > 0)


if __name__ == "__main__":
    sys.exit(main())
