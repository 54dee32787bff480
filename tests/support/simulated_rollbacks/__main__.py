"""Runs a range of seeds: `python -m tests.support.simulated_rollbacks 0-999`."""

import sys

from tests.support import seeds

from .run import run

if __name__ == "__main__":
    sys.exit(seeds.main(run))
