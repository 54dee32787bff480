"""Runs a range of seeds, as root: `BUILDKIT=DIRECTORY python -m tests.support.builds 0-99`.

A few seeds fail on BuildKit's own faults. It refuses `COPY --exclude` of a directory with a
dangling symlink, and a wildcard in a directory of which it has transferred no file.
"""

import argparse
import sys

from .builders import MODES, buildkit
from .run import play

if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("seeds", help="one seed, or the first and last of many: 0-99")
    parser.add_argument("--modes", default=",".join(MODES), help="default: %(default)s")
    parsed = parser.parse_args()
    first, _, last = parsed.seeds.partition("-")
    seeds = range(int(first), int(last or first) + 1)
    failed = 0
    with buildkit() as oracle:
        for seed in seeds:
            try:
                counts = play(seed, parsed.modes.split(","), *oracle)
                print(f"seed {seed}: {dict(counts)}", flush=True)
            except AssertionError as failure:
                failed += 1
                print(failure, end="\n\n", flush=True)
    print(f"{len(seeds)} seeds, {failed} failed")
    sys.exit(failed > 0)
