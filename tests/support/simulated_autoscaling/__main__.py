"""Runs the simulation for a range of seeds: `python -m tests.support.simulated_autoscaling 0-999`.

A failing seed prints its history and its trace, and fails the command.
"""

import argparse
import sys

from .run import Failed, run


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests.support.simulated_autoscaling")
    parser.add_argument("seeds", help="one seed, or the first and last of many: 0-999")
    first, _, last = parser.parse_args().seeds.partition("-")
    seeds, failed = range(int(first), int(last or first) + 1), 0
    for seed in seeds:
        try:
            summary = ", ".join(f"{count} {what}" for what, count in sorted(run(seed).items()))
            sys.stdout.write(f"seed {seed}: {summary}\n")
        except Failed as failure:
            failed += 1
            sys.stdout.write(f"{failure}\n")
        sys.stdout.flush()
    sys.stdout.write(f"{len(seeds)} seeds, {failed} failed\n")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
