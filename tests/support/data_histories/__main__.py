"""Runs a range of seeds, as root: `python -m tests.support.data_histories 1-30`."""

import sys

from tests.support import forked, seeds

from .history import run

if __name__ == "__main__":
    forked.enable_commands()
    sys.exit(seeds.main(run, docker="use Docker", cri="use containerd"))
